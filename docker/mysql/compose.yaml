# MySQL for the tests, in Docker: `docker compose -f docker/mysql/compose.yaml up --wait`
# Add `--profile mariadb` before `up` for MariaDB too, which the full tier needs.
# They use the ports of `cargo xtask services up`, which needs no Docker.
services:
  mysql:
    image: mysql:8.4
    # A commit that is not durable can lose a message, so aftercommit refuses other settings at startup.
    command: ["--innodb-flush-log-at-trx-commit=1", "--sync-binlog=1", "--max-connections=500"]
    ports:
      - "127.0.0.1:25406:3306"
    environment:
      MYSQL_DATABASE: aftercommit
      MYSQL_RANDOM_ROOT_PASSWORD: "yes"
    configs: &account
      - source: account
        target: /docker-entrypoint-initdb.d/account.sql
    volumes:
      # Named by version: a server cannot open the data of a newer one.
      - mysql-8.4:/var/lib/mysql
    healthcheck:
      # Over TCP, which the temporary server that creates the data directory does not accept.
      test: ["CMD", "mysql", "--host=127.0.0.1", "--user=aftercommit", "--execute=SELECT 1"]
      interval: 2s
      timeout: 5s
      retries: 60

  mariadb:
    image: mariadb:10.11
    profiles: [mariadb]
    command: ["--innodb-flush-log-at-trx-commit=1", "--max-connections=500"]
    ports:
      - "127.0.0.1:25407:3306"
    environment:
      MARIADB_DATABASE: aftercommit
      MARIADB_RANDOM_ROOT_PASSWORD: "yes"
    configs: *account
    volumes:
      - mariadb-10.11:/var/lib/mysql
    healthcheck:
      test: ["CMD", "mariadb", "--host=127.0.0.1", "--user=aftercommit", "--execute=SELECT 1"]
      interval: 2s
      timeout: 5s
      retries: 60

configs:
  # For tests on this machine only: any client that reaches the port has all privileges.
  account:
    content: |
      CREATE USER aftercommit@'%';
      GRANT ALL ON *.* TO aftercommit@'%' WITH GRANT OPTION;

volumes:
  mysql-8.4:
  mariadb-10.11:
