# PostgreSQL for the tests, in Docker: `docker compose -f docker/postgres/compose.yaml up --wait`
# It uses the port of `cargo xtask services up`, which needs no Docker.
services:
  postgres:
    image: postgres:18
    # A commit that is not durable can lose a message, so aftercommit refuses other settings at startup.
    command: ["postgres", "-c", "fsync=on", "-c", "synchronous_commit=on", "-c", "max_connections=300"]
    ports:
      - "127.0.0.1:25432:5432"
    environment:
      POSTGRES_USER: aftercommit
      POSTGRES_DB: aftercommit
      # For tests on this machine only: any client that reaches the port is a superuser.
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
