# The number of nodes, at least 3. Change it with `helm upgrade`, not with `kubectl scale`.
replicas: 3

image:
  repository: mqcluster
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:..., which is used instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with registry credentials.
  pullSecrets: []

bootstrap:
  # A Secret whose key `secret` holds the output of `mqcluster secret`. Nodes use it to create
  # and join the cluster. Empty: the chart generates one on installation and keeps it.
  # `helm template` cannot look up a generated Secret, so it requires this value.
  existingSecret: ""

tls:
  # A Secret with tls.crt and tls.key, as cert-manager writes it. Empty: every node presents its
  # own certificate, issued by the cluster CA.
  secretName: ""
  # DNS names and IP addresses for the nodes' own certificates, in addition to the Service's names.
  serverNames: []

# More keys for the TLS listener on port 8883, such as `identity: cn`.
listener: {}
# More listeners. Each needs a name, a kind and a port, and may have a nodePort. With `internal: true`, the default for the
# plaintext kinds tcp and ws, it is on the ClusterIP Service NAME-internal instead of the main one.
#   - {name: wss, kind: wss, port: 8884}
extraListeners: []

service:
  type: ClusterIP
  port: 8883
  # For NodePort and LoadBalancer. 0: Kubernetes chooses one.
  nodePort: 0
  loadBalancerIP: ""
  annotations: {}
  # For NodePort and LoadBalancer. Local preserves the clients' addresses, which the limits on
  # failed logins depend on.
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  # SingleStack, PreferDualStack or RequireDualStack. Empty: the default of Kubernetes.
  ipFamilyPolicy: ""

# The dashboard, the HTTPS API and device enrolment (EST), on the Service NAME-api. More keys, such as
# those of single sign-on, go under config.api.
api:
  enabled: false
  # A Secret with tls.crt and tls.key. Empty: the same certificate as for MQTT.
  secretName: ""
  # It takes the same keys as service.
  service:
    type: ClusterIP
    port: 9443

# Limits who can connect to the pods. Only the nodes reach the mesh port. Each list holds NetworkPolicy peers:
#   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
networkPolicy:
  enabled: false
  # For the listeners of the main Service, and for the API. Empty: anyone.
  clientsFrom: []
  apiFrom: []
  # For the internal listeners. Empty: any pod.
  internalFrom: []
  # For the health and metrics port. Empty: only the pods of this release.
  metricsFrom: []

# users, acls, settings, connectors and histories are the sections of a file for `mqcluster apply`. Changes
# take effect without a restart, and an entry that you remove here is removed from the cluster.
# Within a user, removing `disabled: true` does not enable it (write `disabled: false`), and removing
# the password does not revoke it. A user can also have passwordSecret, which selects a key of a
# Secret. Quote user names: Helm reads 007 as 7 and no as false.
#   "sensor1":
#     passwordSecret: {name: mqtt-passwords, key: sensor1}
#     roles: [sensors]
users: {}
#   role:sensors:
#     - allow publish sensors/%u/#
acls: {}
#   queue.max_age: 7d
settings: {}
connectors: {}
# A change that deletes recorded messages must also be made with `mqcluster history`.
#   plant: {filters: ["plant/#"], max_age: 30d, max_bytes: 5GiB}
histories: {}
# Tenants, each with its own quotas, acls and users in the forms above. A tenant that you remove here
# stays: use `mqcluster tenant remove`.
#   acme: {quotas: {connections: 500}, users: {"acme.m1": {passwordSecret: {name: acme, key: m1}}}}
tenants: {}
# Allows a change that removes all of the entries above, or many of one section. Set it for that
# upgrade only: removing a user permanently revokes its certificates.
allowMassPrune: false

# Names of more Secrets to mount. The key KEY of the Secret NAME is the file /secrets/NAME/KEY,
# for use in connectors, listeners and config.
extraSecrets: []

# More keys for mqcluster.yaml, such as `log: {format: json}`. A change restarts the pods in turn.
config: {}

# The volume of each node. Kubernetes does not allow these to change in a StatefulSet; to enlarge the
# volumes, see "Grow the volumes" in docs/get-started/kubernetes.md.
storage:
  size: 10Gi
  # Empty: the default StorageClass.
  className: ""
  # For the claims, in addition to the annotation that keeps Argo CD from deleting them.
  annotations: {}

backup:
  # The public key that `mqcluster backup keygen` prints. Empty: no scheduled backups.
  recipient: ""
  # Where the backups go: s3://BUCKET/PREFIX, or else a PersistentVolumeClaim that all pods can mount (ReadWriteMany).
  url: ""
  claimName: ""
  # The object store for backup.url and restore.file.
  s3:
    # Empty: Amazon S3 in the region.
    endpoint: ""
    region: ""
    # A Secret whose key `credentials` is an AWS credentials file.
    secretName: ""
    # Uses the IAM role of serviceAccountName instead.
    iamRole: false
    # The path of the server's CA, from extraSecrets or extraVolumes. Empty: the public CAs.
    caFile: ""
    # For servers that need the bucket in the host name.
    virtualHost: false
  interval: 1d
  # The number of backups to keep for each node.
  keep: 7
  # Whether backups include the history segments. null: as the cluster setting backup.history says,
  # which is on in a new cluster. false turns that setting off, and with it the alarm.
  history: null

# Creates the cluster from a backup. Takes effect only if the volumes of all nodes are empty.
restore:
  # s3://BUCKET/KEY, or the path of the backup within the claim. Empty: create an empty cluster.
  file: ""
  # The path of the directory with the history segments. Empty: the one beside the backup, if there is one.
  history: ""
  # A PersistentVolumeClaim that all pods can mount. Empty: backup.claimName.
  claimName: ""
  # The key of a Secret that holds the file written by `mqcluster backup keygen`.
  keySecret:
    name: ""
    key: backup.key

recovery:
  # After the permanent loss of the quorum, the ticket that `mqcluster recover --inspect` prints.
  ticket: ""

monitoring:
  # These two need the Prometheus Operator. Use the labels that your Prometheus selects.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

# `helm test` checks that every node is ready and reports no problem, such as values that cannot be
# applied. With a user, it also publishes a message through the Service, which requires tls.secretName.
test:
  # One of the users above that has a passwordSecret and may publish to the topic.
  user: ""
  topic: helm/test
  # A name in the certificate. Empty: the Service's name.
  serverName: ""
  # The key of the TLS Secret that holds the CA. Empty: trust the public CAs.
  caKey: ca.crt

# A node sizes its buffers and its connection limit according to the memory limit.
resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 512Mi

# Pods are always spread evenly over the available hosts, and over zones if possible. With true, a
# pod stays pending rather than share a host with another node.
requireSeparateHosts: false
# With true, a pod stays pending unless the pods are spread evenly over at least three zones.
requireSeparateZones: false
# Each replaces the chart's constraint with the same topologyKey. Without a labelSelector, it selects the nodes' pods.
topologySpreadConstraints: []
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# For the pods and all other objects, except for the volume claims.
commonLabels: {}
podAnnotations: {}
podLabels: {}
# An existing ServiceAccount. Its token is not mounted. Empty: the namespace's default.
serviceAccountName: ""
# Leaves out runAsUser, runAsGroup and fsGroup, for platforms such as OpenShift that assign them.
platformAssignsIDs: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# Must exceed the sum of drain.delay and drain.timeout, 15 s by default.
terminationGracePeriodSeconds: 40
extraEnv: []

extraVolumes: []
extraVolumeMounts: []
clusterDomain: cluster.local
# The name of the objects and the prefix of the node IDs. It cannot change after installation.
fullnameOverride: ""
