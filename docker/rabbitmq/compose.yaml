# RabbitMQ for the tests, in Docker: `docker compose -f docker/rabbitmq/compose.yaml up --wait`
# It uses the ports of `cargo xtask services up`, which needs no Docker.
services:
  rabbitmq:
    image: rabbitmq:4.2-management
    # Queues belong to a node's name: it must stay the same when the container is recreated.
    hostname: aftercommit
    ports:
      - "127.0.0.1:25472:5672"
      - "127.0.0.1:25473:15672"
    environment:
      RABBITMQ_DEFAULT_USER: guest
      RABBITMQ_DEFAULT_PASS: guest
    volumes:
      - data-4:/var/lib/rabbitmq
    healthcheck:
      test: ["CMD", "rabbitmq-diagnostics", "-q", "check_port_connectivity"]
      interval: 5s
      timeout: 15s
      retries: 24
    stop_grace_period: 1m

volumes:
  data-4:
