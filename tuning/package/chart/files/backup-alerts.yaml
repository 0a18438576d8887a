# Prometheus alert rules for one CronJob that takes backups. They need kube-state-metrics.
#
# The chart replaces the selector and the age. A job succeeds only if it has verified and stored its backup.
groups:
  - name: ringkeeper-backup
    rules:
      - alert: RingkeeperBackupTooOld
        expr: |
          time() - (
            max by (namespace, cronjob) (kube_cronjob_status_last_successful_time{namespace="default", cronjob="ringkeeper-backup"})
              or max by (namespace, cronjob) (kube_cronjob_created{namespace="default", cronjob="ringkeeper-backup"})
          ) > 10800
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cronjob }} has made no good backup for {{ $value | humanizeDuration }}.'
          runbook: docs/operating/kubernetes-backups.md#alerts

      # The next job does not report a gap again, so the age would miss it.
      - alert: RingkeeperBackupFailed
        expr: |
          max by (namespace, cronjob) (kube_cronjob_status_last_schedule_time{namespace="default", cronjob="ringkeeper-backup"})
            unless on (namespace, cronjob) (
              kube_cronjob_status_last_successful_time{namespace="default", cronjob="ringkeeper-backup"}
                >= kube_cronjob_status_last_schedule_time{namespace="default", cronjob="ringkeeper-backup"}
              or kube_cronjob_status_active{namespace="default", cronjob="ringkeeper-backup"} > 0
            )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The last job of {{ $labels.namespace }}/{{ $labels.cronjob }} has failed.'
          runbook: docs/operating/kubernetes-backups.md#alerts

      - alert: RingkeeperBackupNotMonitored
        expr: absent(kube_cronjob_created{namespace="default", cronjob="ringkeeper-backup"})
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} does not exist, or kube-state-metrics does not report it.'
          runbook: docs/operating/kubernetes-backups.md#alerts
