# Alerts for RustBalance, for `rule_files` of prometheus.yml. Each has a section in
# docs/monitoring.md that says what it means and what to do.
#
# severity: `critical` means that clients cannot come, or soon will not, or that the key is in
# danger; `warning` that fewer clients are served, or that the operator should look at it today.
groups:
  - name: rustbalance
    rules:
      # Planned work: a backend of the port is in maintenance, and none is down.
      - record: rustbalance:port_in_maintenance
        expr: |
          sum without (backend, state) (rustbalance_backend_state{state="maintenance"}) > 0
            unless sum without (backend, state) (rustbalance_backend_state{state="down"}) > 0

      # The service refuses clients during such work. RustBalanceNoBackend covers its other ports.
      - record: rustbalance:service_in_maintenance
        expr: |
          sum without (port) (rustbalance:port_in_maintenance)
            and ignoring (step) rustbalance_service_failing_step{step="backend"} == 1

      - alert: RustBalanceDown
        expr: up{job="rustbalance"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} does not answer"
          runbook: docs/monitoring.md#rustbalancedown

      # A start has its own alert, which waits longer.
      - alert: RustBalanceNoClientServed
        expr: |
          rustbalance_service_failing_step{step!="process"} == 1
            and ignoring (step, level) rustbalance_service_serving{level="down"} == 1
            unless ignoring (step, state) rustbalance_service_state{state=~"starting|publishing"} == 1
            unless ignoring (step) rustbalance:service_in_maintenance
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No new client of {{ $labels.service }} gets through: the step {{ $labels.step }} fails"
          runbook: docs/monitoring.md#rustbalancenoclientserved

      - alert: RustBalanceServiceNotReady
        expr: |
          sum without (state) (rustbalance_service_state{state=~"starting|publishing"}) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} has no published descriptor: clients cannot come"
          runbook: docs/monitoring.md#rustbalanceservicenotready

      - alert: RustBalanceServiceWithheld
        expr: rustbalance_services_withheld > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A service on {{ $labels.instance }} is withheld: clients cannot come"
          runbook: docs/monitoring.md#rustbalanceservicewithheld

      - alert: RustBalanceServiceDegraded
        expr: |
          rustbalance_service_state{state="degraded"} == 1
            unless ignoring (state) rustbalance:service_in_maintenance
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} is degraded"
          runbook: docs/monitoring.md#rustbalanceservicedegraded

      # A descriptor is replaced after two hours at the latest, and HSDirs drop it after three.
      - alert: RustBalanceDescriptorOld
        expr: time() - rustbalance_descriptor_published_timestamp_seconds > 9000
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A descriptor of {{ $labels.service }} is {{ humanizeDuration $value }} old"
          runbook: docs/monitoring.md#rustbalancedescriptorold

      - alert: RustBalanceHsdirsMissing
        expr: rustbalance_descriptor_hsdirs_ok / rustbalance_descriptor_hsdirs < 0.75
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ humanizePercentage $value }} of the HSDirs have a descriptor of {{ $labels.service }}"
          runbook: docs/monitoring.md#rustbalancehsdirsmissing

      - alert: RustBalanceKeyAlarm
        expr: |
          rustbalance_key_alarm == 1
            or increase(rustbalance_foreign_descriptors_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Another process publishes descriptors with the key of {{ $labels.service }}"
          runbook: docs/monitoring.md#rustbalancekeyalarm

      - alert: RustBalanceKeysLocked
        expr: |
          rustbalance_keys_locked == 1 or rustbalance_cluster_services_without_keys > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Keys are locked or missing on {{ $labels.instance }}"
          runbook: docs/monitoring.md#rustbalancekeyslocked

      - alert: RustBalanceCredentialsEnd
        expr: |
          rustbalance_credentials_end_timestamp_seconds - time() < 7 * 86400
            unless rustbalance_keys_locked == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The credentials of {{ $labels.service }} end within a week"
          runbook: docs/monitoring.md#rustbalancecredentialsend

      - alert: RustBalanceNeedsUnlock
        expr: |
          rustbalance_credentials_end_timestamp_seconds and rustbalance_cluster_needs_unlock == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No node has the master key of {{ $labels.service }} open: run `rustbalance vault unlock` before the credentials end at {{ humanizeTimestamp $value }}"
          runbook: docs/monitoring.md#rustbalanceneedsunlock

      - alert: RustBalanceQuorumLost
        expr: |
          rustbalance_cluster_quorum == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of its cluster"
          runbook: docs/monitoring.md#rustbalancequorumlost

      - alert: RustBalanceNodeMissing
        expr: |
          rustbalance_cluster_nodes_missing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the nodes do not answer {{ $labels.instance }}"
          runbook: docs/monitoring.md#rustbalancenodemissing

      - alert: RustBalanceNetworkTrouble
        expr: rustbalance_network_trouble == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} does not reach the Tor network"
          runbook: docs/monitoring.md#rustbalancenetworktrouble

      - alert: RustBalanceGuardRefusesCircuits
        expr: increase(rustbalance_link_circuits_refused_total[5m]) > 3
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A guard refuses circuits of {{ $labels.instance }}: clients wait longer"
          runbook: docs/monitoring.md#rustbalanceguardrefusescircuits

      # Behind one full guard, or among the links of single onion mode, no client need be lost.
      - alert: RustBalanceLinkFull
        expr: rustbalance_full_links > 0 and increase(rustbalance_answers_abandoned_total[5m]) >= 5
        labels: {severity: warning}
        annotations:
          summary: "A link of {{ $labels.instance }} is full: clients leave before their answers"
          runbook: docs/monitoring.md#rustbalancelinkfull

      # The cause may change while the trouble lasts, so the alert does not have it as a label.
      - alert: RustBalanceSlow
        expr: max without (cause) (rustbalance_bottleneck{cause!~"nothing|undecided"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} wait, and its status names the cause"
          runbook: docs/monitoring.md#rustbalanceslow

      # A stack uses two of its three primary guards.
      - alert: RustBalanceManyGuards
        expr: rustbalance_guards_last_day > 3 * clamp_min(rustbalance_stacks, 1)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value }} guards in a day"
          runbook: docs/monitoring.md#rustbalancemanyguards

      - alert: RustBalanceGuardDiscovery
        expr: >-
          increase(rustbalance_defence_findings_total{check=~"rendezvous_point|hsdir_bytes|no_link|circuits_failing|path_bias"}[30m]) > 0
          or increase(rustbalance_defence_findings_total{check="dropped_cell"}[30m]) > 20
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees a sign of guard discovery: {{ $labels.check }}"
          runbook: docs/monitoring.md#rustbalanceguarddiscovery

      - alert: RustBalanceClockSkew
        expr: abs(rustbalance_clock_skew_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ humanizeDuration $value }} off"
          runbook: docs/monitoring.md#rustbalanceclockskew

      - alert: RustBalanceConsensusExpired
        expr: rustbalance_consensus_age_seconds > 3 * 3600
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The consensus of {{ $labels.instance }} has expired"
          runbook: docs/monitoring.md#rustbalanceconsensusexpired

      - alert: RustBalanceProtocolMissing
        expr: rustbalance_protocols_missing == 1
        labels: {severity: warning}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} lacks a protocol that Tor asks for: upgrade it"
          runbook: docs/monitoring.md#rustbalanceprotocolmissing

      - alert: RustBalanceBackendsFull
        expr: >-
          rustbalance_port_waiting_streams > 0
          or increase(rustbalance_port_refused_streams_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backends of {{ $labels.service }}:{{ $labels.port }} stay full"
          runbook: docs/monitoring.md#rustbalancebackendsfull

      - alert: RustBalanceBackendDown
        expr: rustbalance_backend_state{state="down"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Backend {{ $labels.backend }} of {{ $labels.service }}:{{ $labels.port }} is down"
          runbook: docs/monitoring.md#rustbalancebackenddown

      - alert: RustBalanceNoBackend
        expr: |
          sum without (backend, state) (rustbalance_backend_state{state="up"}) == 0
            unless rustbalance:port_in_maintenance
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No backend of {{ $labels.service }}:{{ $labels.port }} takes streams"
          runbook: docs/monitoring.md#rustbalancenobackend

      - alert: RustBalanceLongMaintenance
        expr: rustbalance:service_in_maintenance
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} has refused clients for six hours of maintenance"
          runbook: docs/monitoring.md#rustbalancelongmaintenance

      - alert: RustBalanceInstanceFailed
        expr: rustbalance_instance_state{state="failed"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Instance {{ $labels.instance_id }} of {{ $labels.service }} has failed"
          runbook: docs/monitoring.md#rustbalanceinstancefailed

      - alert: RustBalanceInstancesMissing
        expr: |
          rustbalance_turbo_instances{state="serving"}
            < ignoring (state) rustbalance_turbo_instances{state="wanted"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value }} instances serve on {{ $labels.instance }}"
          runbook: docs/monitoring.md#rustbalanceinstancesmissing

      - alert: RustBalanceMemoryShort
        expr: |
          (rustbalance_memory_held_bytes + (rustbalance_memory_sockets_bytes or 0 * rustbalance_memory_held_bytes))
            / rustbalance_memory_limit_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} holds {{ humanizePercentage $value }} of its memory"
          runbook: docs/monitoring.md#rustbalancememoryshort

      - alert: RustBalanceRefusesClients
        expr: rustbalance_memory_refusing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} refuses new clients: memory is short"
          runbook: docs/monitoring.md#rustbalancerefusesclients

      - alert: RustBalanceReloadFailed
        expr: rustbalance_reload_failed == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last reload on {{ $labels.instance }} has failed"
          runbook: docs/monitoring.md#rustbalancereloadfailed

      - alert: RustBalanceRestartPending
        expr: rustbalance_restart_pending == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A changed setting on {{ $labels.instance }} waits for a restart"
          runbook: docs/monitoring.md#rustbalancerestartpending

      - alert: RustBalanceOpenFilesShort
        expr: increase(rustbalance_open_files_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} refuses streams at its limit of open files"
          runbook: docs/monitoring.md#rustbalanceopenfilesshort

      - alert: RustBalanceDiskFull
        expr: rustbalance_disk_full == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The disk of the state directory on {{ $labels.instance }} is full"
          runbook: docs/monitoring.md#rustbalancediskfull

      # Against the day before, so that a busy service is no flood; nothing is said on the first day.
      - alert: RustBalanceIntroductionFlood
        expr: |
          sum without (instance_id) (rate(rustbalance_introductions_total[5m])) > 10
            and
          sum without (instance_id) (rate(rustbalance_introductions_total[5m]))
            > 5 * sum without (instance_id) (rate(rustbalance_introductions_total[1d]))
            and
          sum without (instance_id) (rustbalance_introductions_total offset 1d)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} introductions a second at {{ $labels.service }}, far more than usual"
          runbook: docs/monitoring.md#rustbalanceintroductionflood

      - alert: RustBalanceIntroductionsDropped
        expr: |
          sum without (instance_id, reason)
            (rate(rustbalance_introductions_failed_total{reason="full"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} drops introductions: its cores have no room"
          runbook: docs/monitoring.md#rustbalanceintroductionsdropped

      # Some always fail, since clients choose the rendezvous point and may leave.
      - alert: RustBalanceRendezvousFail
        expr: |
          sum without (instance_id, outcome) (rate(rustbalance_rendezvous_total{outcome="failed"}[10m]))
            / sum without (instance_id, outcome) (rate(rustbalance_rendezvous_total[10m])) > 0.5
            and sum without (instance_id, outcome) (rate(rustbalance_rendezvous_total[10m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ humanizePercentage $value }} of the rendezvous of {{ $labels.service }} fail"
          runbook: docs/monitoring.md#rustbalancerendezvousfail

      - alert: RustBalanceCoreHangs
        expr: rustbalance_core_waiting_seconds > 5
        labels: {severity: critical}
        annotations:
          summary: "Core {{ $labels.core }} of {{ $labels.instance }} has run nothing for {{ humanizeDuration $value }}"
          runbook: docs/monitoring.md#rustbalancecorehangs

      - alert: RustBalanceCoresBusy
        expr: |
          avg without (core) (rate(rustbalance_core_cpu_seconds_total{core!="control"}[5m])) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The data cores of {{ $labels.instance }} are {{ humanizePercentage $value }} busy"
          runbook: docs/monitoring.md#rustbalancecoresbusy

      - alert: RustBalanceFault
        expr: |
          sum without (instance_id, reason)
            (increase(rustbalance_introductions_failed_total{reason="panic"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "RustBalance on {{ $labels.instance }} has met a fault of its own"
          runbook: docs/monitoring.md#rustbalancefault

      - alert: RustBalanceLogLinesLost
        expr: increase(rustbalance_log_lines_lost_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} has lost lines"
          runbook: docs/monitoring.md#rustbalanceloglineslost
