# Tests of the alerts: `promtool test rules rustbalance.rules.test.yml`. A group for each situation:
# what Prometheus has scraped, and which alerts that leads to.
rule_files:
  - rustbalance.rules.yml

evaluation_interval: 1m

tests:
  - name: while all is well nothing fires, however long
    interval: 1m
    input_series:
      - {series: 'up{job="rustbalance"}', values: '1x60'}
      - {series: 'rustbalance_service_state{service="main",state="ready"}', values: '1x60'}
      - {series: 'rustbalance_service_state{service="main",state="starting"}', values: '0x60'}
      - {series: 'rustbalance_service_state{service="main",state="publishing"}', values: '0x60'}
      - {series: 'rustbalance_service_state{service="main",state="degraded"}', values: '0x60'}
      - {series: 'rustbalance_descriptor_published_timestamp_seconds{service="main"}', values: '0x60'}
      - {series: 'rustbalance_descriptor_hsdirs{service="main"}', values: '16x60'}
      - {series: 'rustbalance_descriptor_hsdirs_ok{service="main"}', values: '16x60'}
      - {series: 'rustbalance_key_alarm{service="main"}', values: '0x60'}
      - {series: 'rustbalance_foreign_descriptors_total{service="main"}', values: '0x60'}
      - {series: 'rustbalance_network_trouble', values: '0x60'}
      - {series: 'rustbalance_link_circuits_refused_total', values: '5x60'}
      - {series: 'rustbalance_guards_last_day', values: '6x60'}
      - {series: 'rustbalance_stacks', values: '2x60'}
      - {series: 'rustbalance_clock_skew_seconds', values: '-0.5x60'}
      - {series: 'rustbalance_backend_state{service="main",port="80",backend="a",state="up"}', values: '1x60'}
      - {series: 'rustbalance_backend_state{service="main",port="80",backend="a",state="down"}', values: '0x60'}
      - {series: 'rustbalance_instance_state{service="main",instance_id="0",state="failed"}', values: '0x60'}
      - {series: 'rustbalance_turbo_instances{state="wanted"}', values: '4x60'}
      - {series: 'rustbalance_turbo_instances{state="serving"}', values: '4x60'}
      - {series: 'rustbalance_memory_held_bytes', values: '100x60'}
      - {series: 'rustbalance_memory_limit_bytes', values: '1000x60'}
      - {series: 'rustbalance_memory_refusing', values: '0x60'}
      - {series: 'rustbalance_introductions_total{service="main",instance_id="0"}', values: '0+3000x60'}
      - {series: 'rustbalance_introductions_failed_total{service="main",instance_id="0",reason="full"}', values: '0x60'}
      - {series: 'rustbalance_introductions_failed_total{service="main",instance_id="0",reason="panic"}', values: '0x60'}
      - {series: 'rustbalance_rendezvous_total{service="main",instance_id="0",outcome="built"}', values: '0+90x60'}
      - {series: 'rustbalance_rendezvous_total{service="main",instance_id="0",outcome="failed"}', values: '0+10x60'}
      - {series: 'rustbalance_core_waiting_seconds{core="0"}', values: '0x60'}
      - {series: 'rustbalance_core_cpu_seconds_total{core="0"}', values: '0+20x60'}
      - {series: 'rustbalance_core_cpu_seconds_total{core="control"}', values: '0+60x60'}
      - {series: 'rustbalance_log_lines_lost_total', values: '0x60'}
      - {series: 'rustbalance_disk_full', values: '0x60'}
    promql_expr_test:
      - expr: count(ALERTS) or vector(0)
        eval_time: 50m
        exp_samples: [{labels: '{}', value: 0}]

  - name: a process that does not answer
    interval: 1m
    input_series:
      - {series: 'up{job="rustbalance",instance="a:9051"}', values: '1 0x10'}
      - {series: 'up{job="another",instance="b:80"}', values: '0x10'}
    alert_rule_test:
      - {alertname: RustBalanceDown, eval_time: 2m}
      - alertname: RustBalanceDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: rustbalance, instance: 'a:9051'}
            exp_annotations:
              summary: RustBalance on a:9051 does not answer
              runbook: docs/monitoring.md#rustbalancedown

  - name: a service that is not published, while another drains
    interval: 1m
    input_series:
      - {series: 'rustbalance_service_state{service="main",state="starting"}', values: '1x6 0x14'}
      - {series: 'rustbalance_service_state{service="main",state="publishing"}', values: '0x6 1x14'}
      - {series: 'rustbalance_service_state{service="main",state="ready"}', values: '0x20'}
      - {series: 'rustbalance_service_state{service="old",state="starting"}', values: '0x20'}
      - {series: 'rustbalance_service_state{service="old",state="publishing"}', values: '0x20'}
      - {series: 'rustbalance_service_state{service="old",state="draining"}', values: '1x20'}
    alert_rule_test:
      - {alertname: RustBalanceServiceNotReady, eval_time: 9m}
      - alertname: RustBalanceServiceNotReady
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, service: main}
            exp_annotations:
              summary: 'main has no published descriptor: clients cannot come'
              runbook: docs/monitoring.md#rustbalanceservicenotready

  - name: a service without guards, beside one with a dead port and one that starts
    interval: 1m
    input_series:
      - {series: 'rustbalance_service_serving{service="main",level="down"}', values: '0x2 1x10'}
      - {series: 'rustbalance_service_failing_step{service="main",step="guards"}', values: '0x2 1x10'}
      - {series: 'rustbalance_service_serving{service="half",level="down"}', values: '0x12'}
      - {series: 'rustbalance_service_failing_step{service="half",step="backend"}', values: '1x12'}
      - {series: 'rustbalance_service_serving{service="new",level="down"}', values: '1x12'}
      - {series: 'rustbalance_service_failing_step{service="new",step="directory"}', values: '1x12'}
      - {series: 'rustbalance_service_state{service="new",state="starting"}', values: '1x12'}
    alert_rule_test:
      - {alertname: RustBalanceNoClientServed, eval_time: 4m}
      - alertname: RustBalanceNoClientServed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, service: main, step: guards}
            exp_annotations:
              summary: 'No new client of main gets through: the step guards fails'
              runbook: docs/monitoring.md#rustbalancenoclientserved

  - name: a degraded service
    interval: 1m
    input_series:
      - {series: 'rustbalance_service_state{service="main",state="degraded"}', values: '0x2 1x10'}
    alert_rule_test:
      - {alertname: RustBalanceServiceDegraded, eval_time: 6m}
      - alertname: RustBalanceServiceDegraded
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, service: main, state: degraded}
            exp_annotations:
              summary: main is degraded
              runbook: docs/monitoring.md#rustbalanceservicedegraded

  - name: a descriptor that is not replaced, and one that only half of the HSDirs have
    interval: 1m
    input_series:
      # Published at the beginning, and at its time one that is replaced every hour.
      - {series: 'rustbalance_descriptor_published_timestamp_seconds{service="main",period="earlier"}', values: '0x200'}
      - {series: 'rustbalance_descriptor_published_timestamp_seconds{service="main",period="later"}', values: '0x60 3600x60 7200x80'}
      - {series: 'rustbalance_descriptor_hsdirs{service="main",period="earlier"}', values: '16x200'}
      - {series: 'rustbalance_descriptor_hsdirs_ok{service="main",period="earlier"}', values: '8x200'}
    alert_rule_test:
      - {alertname: RustBalanceDescriptorOld, eval_time: 150m}
      - alertname: RustBalanceDescriptorOld
        eval_time: 160m
        exp_alerts:
          - exp_labels: {severity: critical, service: main, period: earlier}
            exp_annotations:
              summary: A descriptor of main is 2h 40m 0s old
              runbook: docs/monitoring.md#rustbalancedescriptorold
      - {alertname: RustBalanceHsdirsMissing, eval_time: 14m}
      - alertname: RustBalanceHsdirsMissing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, service: main, period: earlier}
            exp_annotations:
              summary: Only 50% of the HSDirs have a descriptor of main
              runbook: docs/monitoring.md#rustbalancehsdirsmissing

  - name: a stolen key, seen now, and found in the last hour
    interval: 1m
    input_series:
      - {series: 'rustbalance_key_alarm{service="main"}', values: '0 1x5'}
      - {series: 'rustbalance_key_alarm{service="other"}', values: '0x6'}
      - {series: 'rustbalance_foreign_descriptors_total{service="other"}', values: '0 0 1x4'}
    alert_rule_test:
      - {alertname: RustBalanceKeyAlarm, eval_time: 0m}
      - alertname: RustBalanceKeyAlarm
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, service: main}
            exp_annotations:
              summary: Another process publishes descriptors with the key of main
              runbook: docs/monitoring.md#rustbalancekeyalarm
          - exp_labels: {severity: critical, service: other}
            exp_annotations:
              summary: Another process publishes descriptors with the key of other
              runbook: docs/monitoring.md#rustbalancekeyalarm

  - name: a full link that loses clients, and one that loses none
    interval: 1m
    input_series:
      - {series: 'rustbalance_full_links{instance="a"}', values: '0x5 2x5'}
      - {series: 'rustbalance_answers_abandoned_total{instance="a"}', values: '0x5 30+60x5'}
      - {series: 'rustbalance_full_links{instance="b"}', values: '1x11'}
      - {series: 'rustbalance_answers_abandoned_total{instance="b"}', values: '7x11'}
    alert_rule_test:
      - {alertname: RustBalanceLinkFull, eval_time: 5m}
      - alertname: RustBalanceLinkFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: 'A link of a is full: clients leave before their answers'
              runbook: docs/monitoring.md#rustbalancelinkfull

  - name: clients wait for one cause after another, and a verdict that is not clear
    interval: 1m
    input_series:
      - {series: 'rustbalance_bottleneck{instance="a", cause="guard"}', values: '1x5 0x6'}
      - {series: 'rustbalance_bottleneck{instance="a", cause="relays"}', values: '0x5 1x6'}
      - {series: 'rustbalance_bottleneck{instance="b", cause="undecided"}', values: '1x12'}
    alert_rule_test:
      - {alertname: RustBalanceSlow, eval_time: 9m}
      - alertname: RustBalanceSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Clients of a wait, and its status names the cause
              runbook: docs/monitoring.md#rustbalanceslow

  - name: more guards in a day than a stack has primary ones
    interval: 1m
    input_series:
      - {series: 'rustbalance_guards_last_day{instance="a"}', values: '2x2 4x8'}
      - {series: 'rustbalance_stacks{instance="a"}', values: '1x10'}
    alert_rule_test:
      - {alertname: RustBalanceManyGuards, eval_time: 2m}
      - alertname: RustBalanceManyGuards
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: 'a has used 4 guards in a day'
              runbook: docs/monitoring.md#rustbalancemanyguards

  - name: an overused rendezvous point alerts; old circuits and a few dropped cells do not
    interval: 1m
    input_series:
      - {series: 'rustbalance_defence_findings_total{instance="a",check="rendezvous_point"}', values: '0x4 7x5'}
      - {series: 'rustbalance_defence_findings_total{instance="a",check="circuit_age"}', values: '0+9x10'}
      - {series: 'rustbalance_defence_findings_total{instance="a",check="dropped_cell"}', values: '0+1x10'}
    alert_rule_test:
      - {alertname: RustBalanceGuardDiscovery, eval_time: 3m}
      - alertname: RustBalanceGuardDiscovery
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, check: rendezvous_point}
            exp_annotations:
              summary: 'a sees a sign of guard discovery: rendezvous_point'
              runbook: docs/monitoring.md#rustbalanceguarddiscovery

  - name: no way into the Tor network, a guard that refuses, and a wrong clock
    interval: 1m
    input_series:
      - {series: 'rustbalance_network_trouble{instance="a"}', values: '1x10'}
      - {series: 'rustbalance_link_circuits_refused_total{instance="a"}', values: '0+5x10'}
      - {series: 'rustbalance_clock_skew_seconds{instance="a"}', values: '-400x10'}
    alert_rule_test:
      - {alertname: RustBalanceNetworkTrouble, eval_time: 1m}
      - alertname: RustBalanceNetworkTrouble
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: RustBalance on a does not reach the Tor network
              runbook: docs/monitoring.md#rustbalancenetworktrouble
      - alertname: RustBalanceGuardRefusesCircuits
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: 'A guard refuses circuits of a: clients wait longer'
              runbook: docs/monitoring.md#rustbalanceguardrefusescircuits
      - {alertname: RustBalanceClockSkew, eval_time: 4m}
      - alertname: RustBalanceClockSkew
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The clock of a is 6m 40s off
              runbook: docs/monitoring.md#rustbalanceclockskew

  - name: a consensus that expires, a queue that stays full, and one that was full for a minute
    interval: 1m
    input_series:
      - {series: 'rustbalance_consensus_age_seconds{instance="a"}', values: '10500+60x30'}
      - {series: 'rustbalance_port_waiting_streams{service="main",port="80"}', values: '900x30'}
      - {series: 'rustbalance_port_waiting_streams{service="main",port="81"}', values: '0 900 0x28'}
      - {series: 'rustbalance_port_refused_streams_total{service="main",port="81"}', values: '0 50x29'}
    alert_rule_test:
      - {alertname: RustBalanceConsensusExpired, eval_time: 19m}
      - alertname: RustBalanceConsensusExpired
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: The consensus of a has expired
              runbook: docs/monitoring.md#rustbalanceconsensusexpired
      - {alertname: RustBalanceBackendsFull, eval_time: 4m}
      - alertname: RustBalanceBackendsFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, service: main, port: "80"}
            exp_annotations:
              summary: The backends of main:80 stay full
              runbook: docs/monitoring.md#rustbalancebackendsfull

  - name: one of two backends down, and the only one of another port drained
    interval: 1m
    input_series:
      - {series: 'rustbalance_backend_state{service="main",port="80",backend="a",state="up"}', values: '0x5'}
      - {series: 'rustbalance_backend_state{service="main",port="80",backend="a",state="down"}', values: '1x5'}
      - {series: 'rustbalance_backend_state{service="main",port="80",backend="b",state="up"}', values: '1x5'}
      - {series: 'rustbalance_backend_state{service="main",port="80",backend="b",state="down"}', values: '0x5'}
      - {series: 'rustbalance_backend_state{service="main",port="81",backend="c",state="up"}', values: '0x5'}
      - {series: 'rustbalance_backend_state{service="main",port="81",backend="c",state="down"}', values: '0x5'}
    alert_rule_test:
      - alertname: RustBalanceBackendDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, service: main, port: '80', backend: a, state: down}
            exp_annotations:
              summary: Backend a of main:80 is down
              runbook: docs/monitoring.md#rustbalancebackenddown
      - alertname: RustBalanceNoBackend
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, service: main, port: '81'}
            exp_annotations:
              summary: No backend of main:81 takes streams
              runbook: docs/monitoring.md#rustbalancenobackend

  - name: planned maintenance is silent for hours, unless the other backend dies meanwhile
    interval: 1m
    input_series:
      - {series: 'rustbalance_service_serving{service="planned",level="down"}', values: '1x400'}
      - {series: 'rustbalance_service_failing_step{service="planned",step="backend"}', values: '1x400'}
      - {series: 'rustbalance_service_state{service="planned",state="degraded"}', values: '1x400'}
      - {series: 'rustbalance_backend_state{service="planned",port="80",backend="a",state="up"}', values: '0x400'}
      - {series: 'rustbalance_backend_state{service="planned",port="80",backend="a",state="down"}', values: '0x400'}
      - {series: 'rustbalance_backend_state{service="planned",port="80",backend="a",state="maintenance"}', values: '1x400'}
      - {series: 'rustbalance_service_serving{service="broken",level="down"}', values: '1x400'}
      - {series: 'rustbalance_service_failing_step{service="broken",step="backend"}', values: '1x400'}
      - {series: 'rustbalance_service_state{service="broken",state="degraded"}', values: '1x400'}
      - {series: 'rustbalance_backend_state{service="broken",port="80",backend="a",state="up"}', values: '0x400'}
      - {series: 'rustbalance_backend_state{service="broken",port="80",backend="a",state="down"}', values: '0x400'}
      - {series: 'rustbalance_backend_state{service="broken",port="80",backend="a",state="maintenance"}', values: '1x400'}
      - {series: 'rustbalance_backend_state{service="broken",port="80",backend="b",state="up"}', values: '0x400'}
      - {series: 'rustbalance_backend_state{service="broken",port="80",backend="b",state="down"}', values: '1x400'}
      - {series: 'rustbalance_backend_state{service="broken",port="80",backend="b",state="maintenance"}', values: '0x400'}
    alert_rule_test:
      - alertname: RustBalanceNoBackend
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: critical, service: broken, port: '80'}
            exp_annotations:
              summary: 'No backend of broken:80 takes streams'
              runbook: docs/monitoring.md#rustbalancenobackend
      - alertname: RustBalanceNoClientServed
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: critical, service: broken, step: backend}
            exp_annotations:
              summary: 'No new client of broken gets through: the step backend fails'
              runbook: docs/monitoring.md#rustbalancenoclientserved
      - alertname: RustBalanceServiceDegraded
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: warning, service: broken, state: degraded}
            exp_annotations:
              summary: 'broken is degraded'
              runbook: docs/monitoring.md#rustbalanceservicedegraded
      - {alertname: RustBalanceLongMaintenance, eval_time: 359m}
      - alertname: RustBalanceLongMaintenance
        eval_time: 362m
        exp_alerts:
          - exp_labels: {severity: warning, service: planned}
            exp_annotations:
              summary: 'planned has refused clients for six hours of maintenance'
              runbook: docs/monitoring.md#rustbalancelongmaintenance

  - name: an instance that failed, so that fewer serve than are wanted
    interval: 1m
    input_series:
      - {series: 'rustbalance_instance_state{service="main",instance_id="3",state="failed"}', values: '1x15'}
      - {series: 'rustbalance_turbo_instances{instance="a",state="wanted"}', values: '4x15'}
      - {series: 'rustbalance_turbo_instances{instance="a",state="serving"}', values: '3x15'}
      - {series: 'rustbalance_turbo_instances{instance="a",state="leaving"}', values: '0x15'}
    alert_rule_test:
      - alertname: RustBalanceInstanceFailed
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, service: main, instance_id: '3', state: failed}
            exp_annotations:
              summary: Instance 3 of main has failed
              runbook: docs/monitoring.md#rustbalanceinstancefailed
      - {alertname: RustBalanceInstancesMissing, eval_time: 9m}
      - alertname: RustBalanceInstancesMissing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Only 3 instances serve on a
              runbook: docs/monitoring.md#rustbalanceinstancesmissing

  - name: memory that runs short
    interval: 1m
    input_series:
      - {series: 'rustbalance_memory_held_bytes{instance="a"}', values: '650x10'}
      - {series: 'rustbalance_memory_sockets_bytes{instance="a"}', values: '300x10'}
      - {series: 'rustbalance_memory_limit_bytes{instance="a"}', values: '1000x10'}
      - {series: 'rustbalance_memory_refusing{instance="a"}', values: '0x2 1x8'}
    alert_rule_test:
      - alertname: RustBalanceMemoryShort
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: RustBalance on a holds 95% of its memory
              runbook: docs/monitoring.md#rustbalancememoryshort
      - {alertname: RustBalanceRefusesClients, eval_time: 2m}
      - alertname: RustBalanceRefusesClients
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: 'RustBalance on a refuses new clients: memory is short'
              runbook: docs/monitoring.md#rustbalancerefusesclients

  - name: a flood of introductions after a quiet day, some of which are dropped
    interval: 1m
    input_series:
      # One a second for a day, then 100 a second; the other service always has as many.
      - {series: 'rustbalance_introductions_total{service="main",instance_id="0"}', values: '0+60x1440 86400+6000x20'}
      - {series: 'rustbalance_introductions_total{service="busy",instance_id="0"}', values: '0+6000x1460'}
      - {series: 'rustbalance_introductions_failed_total{service="main",instance_id="0",reason="full"}', values: '0x1440 0+60x20'}
    alert_rule_test:
      - {alertname: RustBalanceIntroductionFlood, eval_time: 1439m}
      - alertname: RustBalanceIntroductionFlood
        eval_time: 1455m
        exp_alerts:
          - exp_labels: {severity: warning, service: main}
            exp_annotations:
              summary: 100 introductions a second at main, far more than usual
              runbook: docs/monitoring.md#rustbalanceintroductionflood
      - {alertname: RustBalanceIntroductionsDropped, eval_time: 1439m}
      - alertname: RustBalanceIntroductionsDropped
        eval_time: 1455m
        exp_alerts:
          - exp_labels: {severity: warning, service: main}
            exp_annotations:
              summary: 'main drops introductions: its cores have no room'
              runbook: docs/monitoring.md#rustbalanceintroductionsdropped

  - name: most rendezvous fail
    interval: 1m
    input_series:
      - {series: 'rustbalance_rendezvous_total{service="main",instance_id="0",outcome="built"}', values: '0+20x30'}
      - {series: 'rustbalance_rendezvous_total{service="main",instance_id="0",outcome="failed"}', values: '0+60x30'}
    alert_rule_test:
      - alertname: RustBalanceRendezvousFail
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, service: main}
            exp_annotations:
              summary: 75% of the rendezvous of main fail
              runbook: docs/monitoring.md#rustbalancerendezvousfail

  - name: a core that hangs, and others that are always busy
    interval: 1m
    input_series:
      - {series: 'rustbalance_core_waiting_seconds{instance="a",core="1"}', values: '0 30x2'}
      - {series: 'rustbalance_core_cpu_seconds_total{instance="a",core="0"}', values: '0+60x30'}
      - {series: 'rustbalance_core_cpu_seconds_total{instance="a",core="1"}', values: '0+57x30'}
      - {series: 'rustbalance_core_cpu_seconds_total{instance="a",core="control"}', values: '0+1x30'}
    alert_rule_test:
      - {alertname: RustBalanceCoreHangs, eval_time: 0m}
      - alertname: RustBalanceCoreHangs
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, core: '1'}
            exp_annotations:
              summary: Core 1 of a has run nothing for 30s
              runbook: docs/monitoring.md#rustbalancecorehangs
      - {alertname: RustBalanceCoresBusy, eval_time: 10m}
      - alertname: RustBalanceCoresBusy
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The data cores of a are 97.5% busy
              runbook: docs/monitoring.md#rustbalancecoresbusy

  - name: a fault of the program, and lines of the log that were not read
    interval: 1m
    input_series:
      - {series: 'rustbalance_introductions_failed_total{instance="a",service="main",instance_id="0",reason="panic"}', values: '0x3 1x3'}
      - {series: 'rustbalance_log_lines_lost_total{instance="a"}', values: '0x3 40x3'}
    alert_rule_test:
      - {alertname: RustBalanceFault, eval_time: 2m}
      - alertname: RustBalanceFault
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, service: main}
            exp_annotations:
              summary: RustBalance on a has met a fault of its own
              runbook: docs/monitoring.md#rustbalancefault
      - {alertname: RustBalanceLogLinesLost, eval_time: 2m}
      - alertname: RustBalanceLogLinesLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The log of a has lost lines
              runbook: docs/monitoring.md#rustbalanceloglineslost

  - name: a version that grows old, at its limit of open files
    interval: 1m
    input_series:
      - {series: 'rustbalance_protocols_missing{instance="a"}', values: '0x3 1x6'}
      - {series: 'rustbalance_open_files_refused_total{instance="a"}', values: '0x3 9x6'}
    alert_rule_test:
      - {alertname: RustBalanceProtocolMissing, eval_time: 2m}
      - alertname: RustBalanceProtocolMissing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: 'RustBalance on a lacks a protocol that Tor asks for: upgrade it'
              runbook: docs/monitoring.md#rustbalanceprotocolmissing
      - {alertname: RustBalanceOpenFilesShort, eval_time: 2m}
      - alertname: RustBalanceOpenFilesShort
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: RustBalance on a refuses streams at its limit of open files
              runbook: docs/monitoring.md#rustbalanceopenfilesshort

  - name: a disk that fills up
    interval: 1m
    input_series:
      - {series: 'rustbalance_disk_full{instance="a"}', values: '0x3 1x6'}
    alert_rule_test:
      - {alertname: RustBalanceDiskFull, eval_time: 5m}
      - alertname: RustBalanceDiskFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The disk of the state directory on a is full
              runbook: docs/monitoring.md#rustbalancediskfull

  - name: a reload that has failed, and one that needs a restart; b is mended in time
    interval: 1m
    input_series:
      - {series: 'rustbalance_reload_failed{instance="a"}', values: '0x3 1x70'}
      - {series: 'rustbalance_reload_failed{instance="b"}', values: '0x3 1x5 0x64'}
      - {series: 'rustbalance_restart_pending{instance="a"}', values: '0x3 1x70'}
      - {series: 'rustbalance_restart_pending{instance="b"}', values: '0x3 1x50 0x19'}
    alert_rule_test:
      - {alertname: RustBalanceReloadFailed, eval_time: 13m}
      - alertname: RustBalanceReloadFailed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The last reload on a has failed
              runbook: docs/monitoring.md#rustbalancereloadfailed
      - {alertname: RustBalanceRestartPending, eval_time: 63m}
      - alertname: RustBalanceRestartPending
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A changed setting on a waits for a restart
              runbook: docs/monitoring.md#rustbalancerestartpending

  - name: a start withholds a service; on b the operator mends that at once
    interval: 1m
    input_series:
      - {series: 'rustbalance_services_withheld{instance="a"}', values: '0x3 1x10'}
      - {series: 'rustbalance_services_withheld{instance="b"}', values: '0x3 1 0x9'}
    alert_rule_test:
      - alertname: RustBalanceServiceWithheld
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "A service on a is withheld: clients cannot come"
              runbook: docs/monitoring.md#rustbalanceservicewithheld

  - name: credentials while no node has the master key open
    interval: 1m
    input_series:
      - {series: 'rustbalance_cluster_needs_unlock{instance="a",service="main"}', values: '0x3 1x40'}
      - {series: 'rustbalance_cluster_needs_unlock{instance="b",service="main"}', values: '0x40'}
      - {series: 'rustbalance_credentials_end_timestamp_seconds{instance="a",service="main"}', values: '2592000x40'}
      - {series: 'rustbalance_credentials_end_timestamp_seconds{instance="b",service="main"}', values: '2592000x40'}
    alert_rule_test:
      - {alertname: RustBalanceNeedsUnlock, eval_time: 15m}
      - alertname: RustBalanceNeedsUnlock
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, service: main}
            exp_annotations:
              summary: "No node has the master key of main open: run `rustbalance vault unlock` before the credentials end at 1970-01-31 00:00:00 +0000 UTC"
              runbook: docs/monitoring.md#rustbalanceneedsunlock

  - name: a node that loses the others, locked keys, and credentials that end
    interval: 1m
    input_series:
      - {series: 'rustbalance_cluster_quorum{instance="a"}', values: '1x3 0x20'}
      - {series: 'rustbalance_cluster_nodes_missing{instance="a"}', values: '0x3 2x20'}
      - {series: 'rustbalance_keys_locked{instance="a",service="main"}', values: '0x3 1x40'}
      - {series: 'rustbalance_credentials_end_timestamp_seconds{instance="a",service="main"}', values: '259200x40'}
      - {series: 'rustbalance_credentials_end_timestamp_seconds{instance="b",service="main"}', values: '605400x40'}
    alert_rule_test:
      - {alertname: RustBalanceQuorumLost, eval_time: 5m}
      - alertname: RustBalanceQuorumLost
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a reaches no majority of its cluster
              runbook: docs/monitoring.md#rustbalancequorumlost
      - {alertname: RustBalanceNodeMissing, eval_time: 7m}
      - alertname: RustBalanceNodeMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: 2 of the nodes do not answer a
              runbook: docs/monitoring.md#rustbalancenodemissing
      - {alertname: RustBalanceKeysLocked, eval_time: 7m}
      - alertname: RustBalanceKeysLocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, service: main}
            exp_annotations:
              summary: Keys are locked or missing on a
              runbook: docs/monitoring.md#rustbalancekeyslocked
      - {alertname: RustBalanceCredentialsEnd, eval_time: 20m}
      - alertname: RustBalanceCredentialsEnd
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b, service: main}
            exp_annotations:
              summary: The credentials of main end within a week
              runbook: docs/monitoring.md#rustbalancecredentialsend
