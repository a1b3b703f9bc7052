# A new claim for member 1 of the Helm chart, and a pod that restores a backup into it. See raftkv manual helm#restore-a-backup.
#
# Fill in your image, the volume's size and the backup's name (FILE). Replace shop with your namespace.
# If your values set a storage class, security contexts, resources, pull secrets or rules for scheduling, give the objects the
# same settings. Otherwise the member may be unable to use the volume.
#
# For an encrypted backup, add these parts to the pod:
# - to the container: `env: [{ name: RAFTKV_KEY_FILE, value: /etc/raftkv/backup/key }]`
# - to volumeMounts: `{ name: key, mountPath: /etc/raftkv/backup }`
# - to volumes: `{ name: key, secret: { secretName: raftkv-backup-key, defaultMode: 0440 } }`
#
# For a file from your machine, let the pod read its standard input:
# - Replace /backups/FILE with "-".
# - Add `stdin: true` and `stdinOnce: true` to the container.
# - Remove the volume backups and its mount.
#
# For a recovery from a surviving volume, create only the pod:
# - Use the surviving claim for the volume data, and remove the volume backups if you have no backups.
# - Replace the command with `[raftkv, recover, --new-cluster, --yes, --data-dir, /var/lib/raftkv/data]`.
#
# Without authentication, the other members can add themselves after the restore, so that you need no `member add`. For that, run
# `kubectl create configmap raftkv-join --from-literal=join=raftkv:5001` before you install the chart. Delete this ConfigMap once
# all members are voters. If it stays, the members of a later, new installation wait to join a cluster that does not exist.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data-raftkv-0 }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 8Gi } }
---
apiVersion: v1
kind: Pod
metadata: { name: raftkv-restore }
spec:
  restartPolicy: Never
  securityContext: { runAsNonRoot: true, runAsUser: 5001, runAsGroup: 5001, fsGroup: 5001, seccompProfile: { type: RuntimeDefault } }
  containers:
    - name: restore
      image: REGISTRY/raftkv:0.4.0
      command: [raftkv, restore, /backups/FILE, --data-dir, /var/lib/raftkv/data, --address, "raftkv-0.raftkv-peers.shop.svc:5001"]
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumeMounts: [{ name: data, mountPath: /var/lib/raftkv }, { name: backups, mountPath: /backups }]
  volumes:
    - { name: data, persistentVolumeClaim: { claimName: data-raftkv-0 } }
    - { name: backups, persistentVolumeClaim: { claimName: raftkv-backup } }
