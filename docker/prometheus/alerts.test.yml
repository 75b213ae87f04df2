# promtool test rules docker/prometheus/alerts.test.yml
# Every series is healthy for 10 minutes and faulty afterwards.
rule_files:
  - alerts.yml
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="aftercommit"}', values: 1+0x10 0+0x20}
      - {series: aftercommit_ready, values: 1+0x10 0+0x20}
      - {series: 'aftercommit_parked_total{consumer="c"}', values: 0+0x10 1+1x20}
      - {series: 'aftercommit_parking_failures_total{consumer="c"}', values: 0+0x10 1+1x20}
      - {series: 'aftercommit_stored_messages{consumer="c",state="dead"}', values: 0+0x10 1+0x20}
      - {series: 'aftercommit_stored_messages{consumer="c",state="waiting",instance="a"}', values: 600+0x30}
      - {series: 'aftercommit_stored_messages{consumer="c",state="waiting",instance="b"}', values: 600+0x30}
      - {series: 'aftercommit_stored_messages{consumer="c",state="retrying"}', values: 5+0x10 600+0x20}
      - {series: 'aftercommit_stored_overdue_seconds{consumer="c"}', values: 1+0x10 60+60x20}
      - {series: 'aftercommit_consumer_paused{consumer="p"}', values: 0+0x10 1+0x20}
      - {series: 'aftercommit_retention_blocked{consumer="c"}', values: 0+0x10 1+0x20}
      - {series: aftercommit_deleted_unread_total, values: 0+0x10 9+0x20}
      - {series: 'aftercommit_messages_total{consumer="c"}', values: 0+100x10 1000+0x20}
      - {series: 'aftercommit_consumer_lag{consumer="c"}', values: 500+0x10 20000+0x20}
      - {series: aftercommit_outbox_oldest_seconds, values: 1+0x10 60+60x20}
      - {series: aftercommit_outbox_failed, values: 0+0x10 1+0x20}
      - {series: aftercommit_outbox_scheduled_inaccessible, values: 0+0x10 1+0x20}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="AftercommitDown"}', value: 1}
          - {labels: '{alertname="AftercommitNotReady"}', value: 1}
          - {labels: '{alertname="AftercommitConsumerPaused"}', value: 1}
          - {labels: '{alertname="AftercommitRetentionBlocked"}', value: 1}
          - {labels: '{alertname="AftercommitDeadLetters"}', value: 1}
          - {labels: '{alertname="AftercommitDeadLettersUnresolved"}', value: 1}
          - {labels: '{alertname="AftercommitManyMessagesWaiting"}', value: 1}
          - {labels: '{alertname="AftercommitStoredMessagesOverdue"}', value: 1}
          - {labels: '{alertname="AftercommitDeadLetterRefused"}', value: 1}
          - {labels: '{alertname="AftercommitMessagesDeletedUnread"}', value: 1}
          - {labels: '{alertname="AftercommitConsumerStalled"}', value: 1}
          - {labels: '{alertname="AftercommitConsumerLagHigh"}', value: 1}
          - {labels: '{alertname="AftercommitOutboxDelayed"}', value: 1}
          - {labels: '{alertname="AftercommitOutboxEventsFailed"}', value: 1}
          - {labels: '{alertname="AftercommitScheduledEventsInaccessible"}', value: 1}
