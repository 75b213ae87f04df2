# Kafka for the tests, in Docker: `docker compose -f docker/kafka/compose.yaml up --wait`
# It uses the port of `cargo xtask services up`, which needs no Docker.
services:
  kafka:
    image: apache/kafka:4.4.0
    ports:
      # The same inside and outside: clients connect to what the broker advertises.
      - "127.0.0.1:25492:25492"
    environment:
      KAFKA_HEAP_OPTS: -Xms512m -Xmx512m
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: 1
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:25493
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_INTER_BROKER_LISTENER_NAME: OPERATOR
      KAFKA_LISTENERS: OPERATOR://:25492,CONTROLLER://127.0.0.1:25493
      KAFKA_ADVERTISED_LISTENERS: OPERATOR://127.0.0.1:25492
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: OPERATOR:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      # As in integration-tests/servers/src/services/kafka/config.rs, which a test compares with these.
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_BROKER_SESSION_TIMEOUT_MS: 9000
      KAFKA_BROKER_HEARTBEAT_INTERVAL_MS: 400
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS: 500
      KAFKA_GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: 500
      KAFKA_GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: 100
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 4
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS: 4
      KAFKA_TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS: 500
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 1
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS: 4
      KAFKA_LOG_INITIAL_TASK_DELAY_MS: 500
      KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS: 500
      KAFKA_LOG_SEGMENT_DELETE_DELAY_MS: 1000
      KAFKA_LOG_CLEANER_BACKOFF_MS: 200
      KAFKA_LOG_CLEANER_DEDUPE_BUFFER_SIZE: 16777216
    volumes:
      - data:/var/lib/kafka/data
    healthcheck:
      test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "127.0.0.1:25492"]
      interval: 5s
      timeout: 15s
      retries: 24
    stop_grace_period: 1m

volumes:
  data:
