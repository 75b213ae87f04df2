# Alert rules for `aftercommit relay` and `aftercommit consume`, and for programs that use the library's endpoints.
# Adjust the thresholds to your traffic. Those for lag are above 0 because Kafka counts transaction markers as lag.
groups:
  - name: aftercommit
    rules:
      - alert: AftercommitDown
        expr: up{job="aftercommit"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check that the process runs with --listen.
      - alert: AftercommitNotReady
        expr: aftercommit_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Its /readyz/messaging names the cause.
      - alert: AftercommitConsumerPaused
        expr: max by (consumer) (aftercommit_consumer_paused) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} is paused"
          description: Run aftercommit consumer list for the reason.
      - alert: AftercommitRetentionBlocked
        expr: max by (consumer) (aftercommit_retention_blocked) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The inbox of {{ $labels.consumer }} is not pruned"
          description: Its log gives the reason, and aftercommit inbox stats lists its sources.
      - alert: AftercommitDeadLetters
        expr: sum by (consumer) (increase(aftercommit_parked_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has dead-lettered messages"
          description: Run aftercommit dlq stats, fix the cause and replay them.
      - alert: AftercommitDeadLettersUnresolved
        expr: max by (consumer) (aftercommit_stored_messages{state="dead"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has dead letters in its database"
          description: Run aftercommit dlq stats, then replay or discard them.
      - alert: AftercommitManyMessagesWaiting
        expr: sum by (consumer) (max by (consumer, state) (aftercommit_stored_messages{state!="dead"})) > 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has many messages waiting in its database"
          description: They do not count as lag. Run aftercommit dlq stats, and again with --state retrying, to see what they wait for.
      - alert: AftercommitStoredMessagesOverdue
        expr: max by (consumer) (aftercommit_stored_overdue_seconds) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.consumer }} has not taken stored messages that are due"
          description: Unless a large replay is in progress, check that an instance reads each source that aftercommit dlq stats lists.
      - alert: AftercommitDeadLetterRefused
        expr: sum by (consumer) (increase(aftercommit_parking_failures_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The broker refuses dead letters or retries of {{ $labels.consumer }}"
          description: Run aftercommit doctor. The messages stay unacknowledged meanwhile.
      - alert: AftercommitMessagesDeletedUnread
        expr: sum by (topic, group) (increase(aftercommit_deleted_unread_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The broker deleted unread messages of {{ $labels.topic }}"
          description: Raise the topic's retention, and publish the lost messages again.
      - alert: AftercommitConsumerStalled
        expr: max by (consumer) (aftercommit_consumer_lag) > 100 and sum by (consumer) (rate(aftercommit_messages_total[5m])) == 0
          unless min by (consumer) (aftercommit_consumer_paused) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.consumer }} has a backlog and handles nothing"
          description: Read its log and /readyz/messaging.
      - alert: AftercommitConsumerLagHigh
        expr: max by (consumer, source) (aftercommit_consumer_lag) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} is far behind on {{ $labels.source }}"
          description: Add instances, lanes or max_batch.
      - alert: AftercommitOutboxDelayed
        expr: max by (job) (aftercommit_outbox_oldest_seconds) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "An outbox event is more than 5 minutes overdue"
          description: Run aftercommit outbox list.
      - alert: AftercommitScheduledEventsInaccessible
        expr: max by (job) (aftercommit_outbox_scheduled_inaccessible) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A relay cannot count or publish scheduled events"
          description: The relay's log gives the cause. Grant the privileges on outbox_scheduled, or end the transaction that locks it.
      - alert: AftercommitOutboxEventsFailed
        expr: max by (job) (aftercommit_outbox_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: "Outbox events have failed"
          description: Run aftercommit outbox list --status failed, fix the cause and retry them.
