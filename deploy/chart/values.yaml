# Required: the image of `make image`, in a registry of yours.
image: ""
imagePullSecrets: []
# Required: a Secret with the keys `password` (the superuser's) and `secret` (the group's).
secretName: ""
# A Secret with the keys `tls.crt` and `tls.key` for clients, in place of self-signed certificates.
tlsSecretName: ""

# Change this only by `helm upgrade`, which also takes surplus members out of the group.
members: 3
# Lets the first pod form a group when all others say that they are empty.
form: true

superuser: postgres
database: app
# File names and contents. They run once, before the group is formed.
initScripts: {}
# Settings of the server, such as shared_buffers: 1GB. A change restarts one pod after the other.
settings: {}
# Refuses an upgrade that would restart a pod while the group needs it for its majority.
checkMajority: true

# Each member archives its WAL and takes backups, if one of the first two values is set.
backups:
  # A Secret with the key `pgbackrest.conf`, which describes the repository, such as a bucket.
  secretName: ""
  # A PersistentVolumeClaim with ReadWriteMany for the repository.
  claimName: ""
  # By default 1d, 00:00 (UTC) and 14d. With the interval off, the repository is only read.
  interval: ""
  time: ""
  retention: ""
# The name of a new group; by default main. Groups that share a repository need different names.
group: ""
# When all volumes are empty, the group is formed from the backups of another one.
restore:
  # The name of that group.
  from: ""
  # A time with its zone, a GID, or latest, which is the default.
  to: ""

storage:
  # To raise this later, follow "Enlarge the volumes" in docs/kubernetes.md.
  size: 10Gi
  className: ""
resources: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
# More containers for each member's pod, such as a pooler or an exporter.
sidecars: []
# A ServiceAccount for the members' pods, such as one that may use the bucket of the backups.
serviceAccountName: ""
# ScheduleAnyway or DoNotSchedule: what happens if pods can't be spread evenly.
spread:
  zones: ScheduleAnyway
  # By default DoNotSchedule. A release that runs already keeps what it has.
  nodes: ""

service:
  type: ClusterIP
  annotations: {}
metrics:
  # Needs the Prometheus operator. Pods have the annotations prometheus.io/* in any case.
  podMonitor: false

# For the members' containers: more variables, or files such as certificates.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
