# PostgreSQL for people who have Docker: `docker compose -f docker/postgres/compose.yaml up --wait`
# The port is that of `cargo xtask services up`, where tests look by default. Without Docker use that.
services:
  postgres:
    image: postgres:18
    # A COMMIT that can vanish turns the promise into a loss: aftercommit refuses other settings at start.
    command: ["postgres", "-c", "fsync=on", "-c", "synchronous_commit=on", "-c", "max_connections=300"]
    ports:
      - "127.0.0.1:25432:5432"
    environment:
      POSTGRES_USER: aftercommit
      POSTGRES_DB: aftercommit
      # For tests on this machine only: whoever reaches the port is superuser.
      POSTGRES_HOST_AUTH_METHOD: trust
      POSTGRES_INITDB_ARGS: "--encoding=UTF8 --locale=C.UTF-8"
    volumes:
      # Named by major version: a server cannot open the data of another one.
      - data-18:/var/lib/postgresql
    healthcheck:
      test: ["CMD", "pg_isready", "--username=aftercommit", "--dbname=aftercommit"]
      interval: 2s
      timeout: 5s
      retries: 30
    shm_size: 256mb

volumes:
  data-18:
