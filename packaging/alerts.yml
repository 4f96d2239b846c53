# Alert rules for Prometheus. Name this file under `rule_files`, and scrape one gateway of each node as the job `majula`, at least
# once a minute. Metrics: docs/reference/metrics.md. Codes of findings, with their next steps: docs/reference/findings.md.
#
# A failure stays in a window of 3 minutes for just that long. So with a longer `for`, only failures that go on fire.
groups:
  - name: majula
    rules:
      - alert: MajulaNodeDown
        expr: up{job="majula"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: >-
            The node is down or unreachable, or it refuses the token. Read the error on the page Targets of Prometheus, and run
            `majula status` on the machine.

      # The window bridges the moments in which a role that keeps dying has another finding. Nodes before 0.3 have no codes.
      - alert: MajulaNodeDegraded
        expr: |
          (max_over_time(majula_finding{level="problem"}[2m]) and on (job, instance) majula_node_degraded == 1)
            or on (job, instance) majula_node_degraded == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is degraded{{ with $labels.code }}: {{ . }} at {{ $labels.role }}{{ end }}"
          description: Run `majula status` on the machine. It names the cause.

      - alert: MajulaWarningLasts
        expr: majula_finding{level="warning", code!="dead_letters"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had a warning for 30 minutes: {{ $labels.code }} at {{ $labels.role }}"
          description: Run `majula status` on the machine. It names the cause.

      - alert: MajulaNodeRestarting
        expr: resets(majula_node_up_seconds[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 30 minutes"
          description: Read the end of the node's log before each start, and look for the kernel's OOM killer in `dmesg`.

      - alert: MajulaRoleRestarting
        expr: round(increase(majula_role_restarts_total[30m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes"
          description: Run `majula events child.died` for the reasons.

      - alert: MajulaServiceDown
        expr: sum by (job, instance, code) (increase(majula_gateway_calls_failed_total{code=~"no_provider|no_such_node"}[3m])) >= 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Calls at {{ $labels.instance }} keep failing with {{ $labels.code }}"
          description: >-
            Clients call a function or a store that no reachable program offers. Their errors name it. Compare with
            `majula services` and `majula nodes`, and start the provider.

      - alert: MajulaCallsFailing
        expr: |
          (sum by (job, instance, code) (increase(majula_gateway_calls_failed_total{code!~"no_provider|no_such_node"}[3m])) >= 2)
            / on (job, instance) group_left sum by (job, instance) (increase(majula_gateway_calls_total[3m]))
            > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls at {{ $labels.instance }} fail with {{ $labels.code }}"
          description: >-
            The callers' errors name the function; docs/reference/errors.md explains the code. With `deadline_exceeded` or
            `cancelled`, look for a provider that hangs.

      - alert: MajulaGatewayOverloaded
        expr: increase(majula_gateway_refused_by_load_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} refuses clients because of its load"
          description: >-
            `majula events gateway.overloaded` says whether time or memory is short. Find the busiest clients with
            `majula clients`, or add a gateway.

      - alert: MajulaSlowClients
        expr: majula_gateway_slow_clients > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.role }} at {{ $labels.instance }} read too slowly"
          description: Run `majula clients`, which marks them `slow`. Restart them, or let them subscribe to less.

      - alert: MajulaMessagesDropped
        expr: increase(majula_gateway_dropped_messages_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} has dropped messages for subscribers that did not read"
          description: Run `majula events client.slow` for their names. Make them faster, or raise the sizes in `limits.slow_consumer`.

      # Some messages are dropped whenever a node leaves.
      - alert: MajulaMessagesToNodesDropped
        expr: increase(majula_gateway_mesh_dropped_messages_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} keeps dropping messages for other nodes"
          description: Run `majula links`, and look for a link that is `slow` or keeps breaking.

      - alert: MajulaUnreadMessagesDeleted
        expr: increase(majula_store_unread_deleted_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} has deleted messages that were not consumed"
          description: Run `majula store list` for the backlog. Start or add consumers, or raise the store's limits of size and age.

      # The five minutes are for a program that consumes the letters.
      - alert: MajulaDeadLetters
        expr: majula_finding{code="dead_letters"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} has jobs that have failed for good"
          description: >-
            `majula store peek NAME-dead` shows their errors. Mend the cause and run `majula store retry NAME`, or delete them by
            `majula store purge NAME-dead`.

      # A delayed message ages from when it is due. A job also ages while it runs or waits for a retry, so raise the 900 seconds
      # if yours may take longer.
      - alert: MajulaBacklogOld
        expr: majula_store_oldest_seconds{role!~".*-dead"} > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} of {{ $labels.instance }} has a message that is not done after {{ $value | humanizeDuration }}"
          description: Run `majula store list` for the consumer. Start or add its workers, or forget a consumer that will not return.
