# Pulsar for the tests, in Docker: `docker compose -f docker/pulsar/compose.yaml up --wait`
# It uses the ports of `cargo xtask services up`, which needs no Docker.
services:
  pulsar:
    image: apachepulsar/pulsar:4.2.4
    command: >
      bash -c "bin/apply-config-from-env.py conf/standalone.conf &&
      exec bin/pulsar standalone --no-functions-worker --no-stream-storage"
    ports:
      # The same inside and outside: clients connect to what the broker advertises.
      - "127.0.0.1:25494:25494"
      - "127.0.0.1:25495:25495"
    environment:
      PULSAR_MEM: -Xms96m -Xmx512m -XX:MaxDirectMemorySize=512m
      PULSAR_PREFIX_brokerServicePort: 25494
      PULSAR_PREFIX_webServicePort: 25495
      PULSAR_PREFIX_advertisedAddress: 127.0.0.1
      # As in integration-tests/servers/src/services/pulsar/config.rs, which a test compares with these.
      PULSAR_PREFIX_clusterName: standalone
      PULSAR_PREFIX_allowAutoTopicCreation: "false"
      PULSAR_PREFIX_brokerDeleteInactiveTopicsEnabled: "false"
      PULSAR_PREFIX_systemTopicEnabled: "true"
      PULSAR_PREFIX_topicLevelPoliciesEnabled: "true"
      PULSAR_PREFIX_forceDeleteNamespaceAllowed: "true"
      PULSAR_PREFIX_backlogQuotaCheckIntervalInSeconds: 1
      PULSAR_PREFIX_messageExpiryCheckIntervalInMinutes: 1
      PULSAR_PREFIX_retentionCheckIntervalInSeconds: 1
      PULSAR_PREFIX_managedLedgerDefaultEnsembleSize: 1
      PULSAR_PREFIX_managedLedgerDefaultWriteQuorum: 1
      PULSAR_PREFIX_managedLedgerDefaultAckQuorum: 1
      PULSAR_PREFIX_loadBalancerEnabled: "false"
      PULSAR_PREFIX_loadManagerClassName: org.apache.pulsar.broker.loadbalance.NoopLoadManager
      PULSAR_PREFIX_journalSyncData: "true"
      PULSAR_PREFIX_journalMaxGroupWaitMSec: 1
      PULSAR_PREFIX_journalPreAllocSizeMB: 1
      PULSAR_PREFIX_diskUsageThreshold: 0.99
      PULSAR_PREFIX_diskUsageWarnThreshold: 0.99
      PULSAR_PREFIX_numIOThreads: 2
      PULSAR_PREFIX_numHttpServerThreads: 8
      PULSAR_PREFIX_numExecutorThreadPoolSize: 2
      PULSAR_PREFIX_numOrderedExecutorThreads: 1
      PULSAR_PREFIX_numCacheExecutorThreadPoolSize: 1
      PULSAR_PREFIX_numWorkerThreadsForNonPersistentTopic: 1
      PULSAR_PREFIX_topicOrderedExecutorThreadNum: 2
      PULSAR_PREFIX_managedLedgerNumSchedulerThreads: 1
      PULSAR_PREFIX_bookkeeperClientNumWorkerThreads: 1
      PULSAR_PREFIX_bookkeeperClientNumIoThreads: 1
      PULSAR_PREFIX_serverNumIOThreads: 1
      PULSAR_PREFIX_numReadWorkerThreads: 1
      PULSAR_PREFIX_numHighPriorityWorkerThreads: 1
      PULSAR_PREFIX_numLongPollWorkerThreads: 0
    volumes:
      - data:/pulsar/data
    healthcheck:
      test: ["CMD", "curl", "-sf", "http://127.0.0.1:25495/admin/v2/persistent/public/default"]
      interval: 5s
      timeout: 15s
      retries: 24
    stop_grace_period: 1m

volumes:
  data:
