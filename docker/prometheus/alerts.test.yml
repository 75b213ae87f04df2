# promtool test rules docker/prometheus/alerts.test.yml
# The rules that combine series. The CLI's `alerts` tests cover every rule with real faults and scrapes.
rule_files:
  - alerts.yml
tests:
  - name: the last target leaves service discovery
    interval: 1m
    input_series:
      - {series: 'up{job="aftercommit"}', values: 1 1 stale}
    alert_rule_test:
      - alertname: AftercommitDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: aftercommit, severity: critical}
            exp_annotations: {summary: The job cannot be scraped, description: Check that the process runs with --listen.}
  - name: a program exports no status, and its deduplicator does not prune
    interval: 1m
    input_series:
      - {series: 'up{job="aftercommit",instance="a"}', values: 1x20}
      - {series: 'aftercommit_findings{job="aftercommit",instance="a"}', values: 0x20}
      - {series: 'up{job="aftercommit",instance="b"}', values: 1x20}
      - {series: 'aftercommit_retention_blocked{consumer="c",product="none"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AftercommitStatusUnknown",instance="b"}', value: 1}
          - {labels: '{alertname="AftercommitRetentionBlocked"}', value: 1}
  - name: old dead letters are not new after a deploy, but a further one is
    interval: 1m
    input_series:
      - {series: 'aftercommit_finding{kind="dead_letters",consumer="c",instance="a"}', values: 3x20 stale}
      - {series: 'aftercommit_finding{kind="dead_letters",consumer="c",instance="b"}', values: _x22 3x20 4x5}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="AftercommitDeadLetters"}[30m])
        eval_time: 41m
        exp_samples: []
      - expr: count(ALERTS{alertname="AftercommitDeadLetters"})
        eval_time: 45m
        exp_samples: [{value: 1}]
