# A test for `promtool test rules`. `rules.yaml` has the alerts of deploy/golden/web.yaml, where `deviceSilentHours` is 96.
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      # Parked for a weekend.
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-0", device="trailer"}', values: 259200x15}
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-0", device="truck"}', values: 432000x15}
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-0", device="freezer"}', values: 3600x15}
      - {series: 'peat_fleet_silence_limit_seconds{namespace="default", pod="peat-mesh-0", device="freezer"}', values: 1800x15}
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-0", device="harvester"}', values: 432000x15}
      - {series: 'peat_fleet_silence_limit_seconds{namespace="default", pod="peat-mesh-0", device="harvester"}', values: 2592000x15}
      # One hub has an old report.
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-0", device="van"}', values: 432000x15}
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-1", device="van"}', values: 60x15}
      # Each hub has these series, even without devices.
      - {series: 'peat_fleet_silent_seconds{namespace="default", pod="peat-mesh-0"}', values: 0x15}
      - {series: 'peat_fleet_silence_limit_seconds{namespace="default", pod="peat-mesh-0"}', values: 0x15}
    promql_expr_test:
      - expr: count by (device) (ALERTS{alertname="PeatMeshDeviceSilent", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{device="freezer"}', value: 1}
          - {labels: '{device="truck"}', value: 1}
