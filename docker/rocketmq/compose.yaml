# RocketMQ for the examples and the lab, in Docker: `docker compose -f docker/rocketmq/compose.yaml up --wait`
# It uses the ports of `cargo xtask services up`, which needs no Docker.
services:
  rocketmq:
    image: apache/rocketmq:5.3.3
    # One container, so that 127.0.0.1 is the broker's address for the name server, the proxy and the host alike.
    command:
      - bash
      - -c
      - |
        echo listenPort=25476 >/tmp/namesrv.conf
        printf '%s\n' brokerName=broker-a brokerIP1=127.0.0.1 listenPort=25479 autoCreateTopicEnable=false >/tmp/broker.conf
        echo '{"grpcServerPort": 25481}' >/tmp/proxy.json
        sh mqnamesrv -c /tmp/namesrv.conf &
        until (: </dev/tcp/127.0.0.1/25476) 2>/dev/null; do sleep 1; done
        exec sh mqproxy -pm local -pc /tmp/proxy.json -bc /tmp/broker.conf -n 127.0.0.1:25476
    ports:
      # The same inside and outside: clients connect to what the broker advertises.
      - "127.0.0.1:25476:25476"
      - "127.0.0.1:25479:25479"
      - "127.0.0.1:25481:25481"
    environment:
      JAVA_OPT_EXT: -Xms512m -Xmx512m -Xmn128m
    healthcheck:
      test: ["CMD", "bash", "-c", ": </dev/tcp/127.0.0.1/25481"]
      interval: 2s
      retries: 60
