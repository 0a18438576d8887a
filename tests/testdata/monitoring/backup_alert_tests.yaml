# Tests of the chart's alert rules for backups, for `promtool test rules`. The suite runs them in tests/suite/deployment/chart/backups.rs.
#
# There is one sample per minute, and the values are seconds since the start of the test.
rule_files:
  - ../../../tuning/package/chart/files/backup-alerts.yaml

tests:
  - name: a job is stuck after one good backup, until a later one succeeds
    interval: 1m
    input_series:
      - { series: 'kube_cronjob_created{namespace="default", cronjob="ringkeeper-backup"}', values: 0+0x300 }
      - { series: 'kube_cronjob_status_last_successful_time{namespace="default", cronjob="ringkeeper-backup"}', values: 600+0x249 15000+0x50 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="default", cronjob="ringkeeper-backup"}', values: 540+0x59 3600+0x240 }
      - { series: 'kube_cronjob_status_active{namespace="default", cronjob="ringkeeper-backup"}', values: 0+0x59 1+0x189 0+0x50 }
      - { series: 'kube_cronjob_created{namespace="other", cronjob="ringkeeper-backup"}', values: 0+0x300 }
    alert_rule_test:
      - { alertname: RingkeeperBackupTooOld, eval_time: 189m, exp_alerts: [] }
      - alertname: RingkeeperBackupTooOld
        eval_time: 200m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default, cronjob: ringkeeper-backup }
            exp_annotations:
              summary: default/ringkeeper-backup has made no good backup for 3h 10m 0s.
              runbook: docs/operating/kubernetes-backups.md#alerts
      - { alertname: RingkeeperBackupTooOld, eval_time: 251m, exp_alerts: [] }
      - { alertname: RingkeeperBackupFailed, eval_time: 200m, exp_alerts: [] }
      - { alertname: RingkeeperBackupNotMonitored, eval_time: 200m, exp_alerts: [] }

  - name: no job has ever succeeded
    interval: 1m
    input_series:
      - { series: 'kube_cronjob_created{namespace="default", cronjob="ringkeeper-backup"}', values: 0+0x300 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="default", cronjob="ringkeeper-backup"}', values: _x60 3600+0x240 }
      - { series: 'kube_cronjob_status_active{namespace="default", cronjob="ringkeeper-backup"}', values: 0+0x300 }
    alert_rule_test:
      - { alertname: RingkeeperBackupFailed, eval_time: 59m, exp_alerts: [] }
      - alertname: RingkeeperBackupFailed
        eval_time: 62m
        exp_alerts: &failed
          - exp_labels: { severity: warning, namespace: default, cronjob: ringkeeper-backup }
            exp_annotations:
              summary: The last job of default/ringkeeper-backup has failed.
              runbook: docs/operating/kubernetes-backups.md#alerts
      - { alertname: RingkeeperBackupTooOld, eval_time: 179m, exp_alerts: [] }
      - alertname: RingkeeperBackupTooOld
        eval_time: 190m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default, cronjob: ringkeeper-backup }
            exp_annotations:
              summary: default/ringkeeper-backup has made no good backup for 3h 10m 0s.
              runbook: docs/operating/kubernetes-backups.md#alerts

  - name: one job fails between two that succeed, as after a gap
    interval: 1m
    input_series:
      - { series: 'kube_cronjob_status_last_successful_time{namespace="default", cronjob="ringkeeper-backup"}', values: 60+0x124 7500+0x10 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="default", cronjob="ringkeeper-backup"}', values: 0+0x59 3600+0x59 7200+0x15 }
      - { series: 'kube_cronjob_status_active{namespace="default", cronjob="ringkeeper-backup"}', values: 0+0x59 1+0x4 0+0x54 1+0x4 0+0x10 }
    alert_rule_test:
      - { alertname: RingkeeperBackupFailed, eval_time: 59m, exp_alerts: [] }
      - { alertname: RingkeeperBackupFailed, eval_time: 64m, exp_alerts: [] }
      - { alertname: RingkeeperBackupFailed, eval_time: 67m, exp_alerts: *failed }
      - { alertname: RingkeeperBackupFailed, eval_time: 130m, exp_alerts: [] }
      - { alertname: RingkeeperBackupTooOld, eval_time: 130m, exp_alerts: [] }

  - name: only another CronJob is reported
    interval: 1m
    input_series:
      - { series: 'kube_cronjob_created{namespace="default", cronjob="other"}', values: 0+0x100 }
    alert_rule_test:
      - { alertname: RingkeeperBackupNotMonitored, eval_time: 59m, exp_alerts: [] }
      - alertname: RingkeeperBackupNotMonitored
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default, cronjob: ringkeeper-backup }
            exp_annotations:
              summary: The CronJob default/ringkeeper-backup does not exist, or kube-state-metrics does not report it.
              runbook: docs/operating/kubernetes-backups.md#alerts
