# Alert rules for `aftercommit relay` and `aftercommit consume`, and for programs that use the library's endpoints.
# `aftercommit_finding` has the findings of `aftercommit status`. A rule decides how long one may last before it fires.
# Every process reports its whole database, hence `max`. To raise a threshold, compare the finding's value, as in `… > 50000`.
# docs/reference/alerts.md describes what to do about each alert.
groups:
  - name: aftercommit
    rules:
      - alert: AftercommitDown
        expr: up{job="aftercommit"} == 0 or absent(up{job="aftercommit"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.instance `The job` }} cannot be scraped"
          description: Check that the process runs with --listen.
      # From the process itself, because the cause may be the database.
      - alert: AftercommitNotReady
        expr: aftercommit_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Its /readyz/messaging names the failing part, and its log the cause.
      - alert: AftercommitStatusUnknown
        expr: max by (job, instance) (aftercommit_finding{kind="unknown"})
          or (up{job="aftercommit"} == 1 unless on (job, instance) aftercommit_findings)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no complete status, so alerts may be missing"
          description: Its log names the cause. A Rust program without a Service must export the status.
      # A rule without a severity takes the finding's, which is a warning if the broker cannot tell whether a message is affected.
      - alert: AftercommitMessagesDeletedUnread
        expr: max by (consumer, source, severity) (aftercommit_finding{kind="messages_deleted_unread"})
        annotations:
          summary: "The broker deleted unread messages of {{ $labels.source }}"
          description: Run aftercommit status for their offsets, publish them again, and acknowledge the loss.
      - alert: AftercommitSourceReplaced
        expr: max by (consumer, source) (aftercommit_finding{kind="source_replaced"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.source }} was deleted or replaced, so {{ $labels.consumer }} may have missed messages"
          description: Run aftercommit status for the time, publish the missed messages again, and acknowledge the loss.
      - alert: AftercommitMirrorDiffers
        expr: max by (consumer, source, severity) (aftercommit_finding{kind=~"mirror_differs|mirror_gap"})
        annotations:
          summary: "The copy of {{ $labels.source }} differs from its original, or may have missed events"
          description: Run aftercommit mirror verify, repair the copy if it differs, and run it again.
      - alert: AftercommitNoInstance
        expr: max by (consumer, source) (aftercommit_finding{kind="no_instance"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.consumer }} has no running instance on {{ $labels.source }}"
          description: Start one. If the source is no longer needed, run aftercommit consumer retire.
      # Longer than a first deploy takes after its migration.
      - alert: AftercommitNeverStarted
        expr: max by (consumer, source) (aftercommit_finding{kind="never_started"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} was declared on {{ $labels.source }}, and has not started"
          description: Its queue grows. Deploy it, or run aftercommit consumer retire.
      - alert: AftercommitNoRelay
        expr: max by (job) (aftercommit_finding{kind="no_relay"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No relay is running"
          description: Start one. If the outbox is retired, run aftercommit status forget-relays.
      - alert: AftercommitRelaysDisagree
        expr: max by (job) (aftercommit_finding{kind="relays_disagree"})
        labels: {severity: critical}
        annotations:
          summary: "Relays publish the same events to different places"
          description: Stop the wrong relay, which aftercommit status names, and republish the events.
      - alert: AftercommitConsumerStalled
        expr: max by (consumer, severity) (aftercommit_finding{kind="consumer_stalled"})
        for: 14m
        annotations:
          summary: "{{ $labels.consumer }} has a backlog and handles nothing"
          description: Read its log and /readyz/messaging.
      - alert: AftercommitConsumerLagHigh
        expr: max by (consumer, source) (aftercommit_finding{kind="consumer_lag_high"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} is far behind on {{ $labels.source }}"
          description: Add instances, lanes or max_batch.
      - alert: AftercommitConsumerPaused
        expr: max by (consumer) (aftercommit_finding{kind="consumer_paused"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} is paused"
          description: Run aftercommit status for the reason.
      # Recent ones at the broker, or more in the database than ten minutes ago.
      - alert: AftercommitDeadLetters
        expr: max by (consumer) (aftercommit_finding{kind="dead_letters_at_broker"})
          or (max by (consumer) (aftercommit_finding{kind="dead_letters"}) unless max by (consumer) (aftercommit_finding{kind="dead_letters"})
          <= max by (consumer) (max_over_time(aftercommit_finding{kind="dead_letters"}[2m] offset 10m)))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has dead-lettered messages"
          description: Run aftercommit dlq stats, fix the cause and replay them.
      - alert: AftercommitDeadLettersUnresolved
        expr: max by (consumer) (aftercommit_finding{kind="dead_letters"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has dead letters in its database"
          description: Run aftercommit dlq stats, then replay or discard them.
      - alert: AftercommitDeadLetterRefused
        expr: max by (consumer) (aftercommit_finding{kind="dead_letter_refused"})
        labels: {severity: critical}
        annotations:
          summary: "The broker refuses dead letters or retries of {{ $labels.consumer }}"
          description: Run aftercommit doctor. The messages stay unacknowledged meanwhile.
      - alert: AftercommitManyMessagesWaiting
        expr: max by (consumer) (aftercommit_finding{kind="many_messages_waiting"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has many messages waiting in its database"
          description: They do not count as lag. Run aftercommit status for the cause and the fix.
      # These two findings begin after a wait of 30 s.
      - alert: AftercommitMessagesBlocked
        expr: max by (consumer) (aftercommit_finding{kind="messages_blocked"})
        labels: {severity: warning}
        annotations:
          summary: "Messages of {{ $labels.consumer }} are waiting for another message"
          description: Run aftercommit status for their number, the message and the command that frees them.
      - alert: AftercommitSourceBlocked
        expr: max by (consumer, source) (aftercommit_finding{kind="source_blocked"})
        labels: {severity: critical}
        annotations:
          summary: "All messages of {{ $labels.consumer }} on {{ $labels.source }} are waiting behind a failed one"
          description: Run aftercommit status for their number, the message and the command that frees them.
      - alert: AftercommitStoredMessagesOverdue
        expr: max by (consumer) (aftercommit_finding{kind=~"stored_messages_overdue|unread_source"})
        for: 9m
        labels: {severity: critical}
        annotations:
          summary: "No instance of {{ $labels.consumer }} takes some of its stored messages"
          description: Run aftercommit status for the cause and the fix.
      # A relay's finding has no consumer. The second part is for a Deduplicator, which sends no heartbeats.
      - alert: AftercommitRetentionBlocked
        expr: max by (consumer) (aftercommit_finding{kind="retention_blocked"})
          or max by (consumer) (aftercommit_retention_blocked{product="none"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The {{ with $labels.consumer }}inbox of {{ . }}{{ else }}outbox{{ end }} is not pruned"
          description: Run aftercommit status for the reason, or read the log.
      - alert: AftercommitOutboxDelayed
        expr: max by (job) (aftercommit_finding{kind="outbox_delayed"})
        for: 9m
        labels: {severity: critical}
        annotations:
          summary: "Outbox events are not being published in time"
          description: Run aftercommit outbox list.
      - alert: AftercommitRecurringOverdue
        expr: max by (job) (aftercommit_finding{kind="recurring_overdue"})
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "A recurring event is overdue"
          description: Start a relay that declares it. If it was removed, run aftercommit status forget-recurring.
      # Longer than a deploy takes.
      - alert: AftercommitRecurringEditWaiting
        expr: max by (job) (aftercommit_finding{kind="recurring_edit_waiting"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Relays declare one recurring event differently, and only one definition is in force"
          description: Finish the deploy, or give each recurring event its own name.
      - alert: AftercommitOutboxEventsFailed
        expr: max by (job) (aftercommit_finding{kind="outbox_events_failed"})
        labels: {severity: warning}
        annotations:
          summary: "Outbox events have failed"
          description: Run aftercommit outbox list --status failed, fix the cause and retry them.
