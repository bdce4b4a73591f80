# The operator: namespace, service account, least-privilege RBAC, Deployment. Apply after the CRDs in crds/.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate-system
  labels:
    pod-security.kubernetes.io/enforce: restricted
  # Deleting a namespace deletes everything in it, including clusters. So GitOps tools must keep it when they delete the operator.
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-operator
  namespace: quorate-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-operator
rules:
# QuorateClusters: read, set the finalizer (a metadata patch) and write the status. The operator never writes a spec.
- apiGroups: [quorate.io]
  resources: [quorateclusters]
  verbs: [get, list, watch, patch]
- apiGroups: [quorate.io]
  resources: [quorateclusters/status]
  verbs: [get, patch]
# QuorateOperations: read, set the cluster as owner, report progress in the status, and delete some time after completion.
- apiGroups: [quorate.io]
  resources: [quorateoperations]
  verbs: [list, watch, patch, delete]
- apiGroups: [quorate.io]
  resources: [quorateoperations/status]
  verbs: [patch]
# Backups: create on schedule, report progress in the status, and delete when retention expires. Jobs take, verify and restore backups, and a
# Deployment runs the continuous backup.
- apiGroups: [quorate.io]
  resources: [quoratebackups]
  verbs: [list, watch, create, delete]
- apiGroups: [quorate.io]
  resources: [quoratebackupschedules]
  verbs: [list, watch]
- apiGroups: [quorate.io]
  resources: [quoratebackups/status, quoratebackupschedules/status]
  verbs: [patch]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [list, watch, create, delete]
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, list, watch, create, patch, delete]
# QuorateUsers: read, and report in the status.
- apiGroups: [quorate.io]
  resources: [quorateusers]
  verbs: [list, watch]
- apiGroups: [quorate.io]
  resources: [quorateusers/status]
  verbs: [patch]
# For spec.networkPolicy, and for an issuerRef in spec.tls.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, list, create, patch, delete]
# For Kubernetes clusters that deny blockOwnerDeletion without this permission.
- apiGroups: [quorate.io]
  resources: [quorateclusters/finalizers, quorateusers/finalizers]
  verbs: [update]
# Owned objects. ConfigMaps are read by name only: no list, no watch.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch]
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, create, update, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# Recognizes a retained volume under a new PVC. For spec.repair.lostNodeSeconds, detects that a volume's node was deleted.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
- apiGroups: [""]
  resources: [nodes]
  verbs: [list]
# The StatefulSet controller's events about pods and PVCs that it cannot create.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# The admission policies that prevent accidental deletion of protected clusters, and of the QuorateCluster CRD (which would delete all clusters).
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
  resourceNames: [quorate-definition, quorate-clusters]
  verbs: [create, patch]
# Secrets are accessed only in namespaces with a QuorateCluster or an allowed QuorateUser: in each, the operator binds this role to itself. It could bind another role only if
# that role granted no more than the operator's own permissions.
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles]
  resourceNames: [quorate-operator-secrets]
  verbs: [bind]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [rolebindings]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  # The operator finds this role by name: its service account's name with the suffix -secrets.
  name: quorate-operator-secrets
rules:
# By name only: no list, no watch.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch, delete]
---
# Users who can view or edit a namespace can do the same with its clusters: Kubernetes aggregates these roles into view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-operator-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
- apiGroups: [quorate.io]
  resources: [quorateclusters, quorateclusters/scale, quorateoperations, quoratebackups, quoratebackupschedules, quorateusers]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-operator-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
- apiGroups: [quorate.io]
  resources: [quorateclusters, quorateclusters/scale, quorateoperations, quoratebackups, quoratebackupschedules, quorateusers]
  verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: quorate-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-operator
subjects:
- kind: ServiceAccount
  name: quorate-operator
  namespace: quorate-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-operator-lease
  namespace: quorate-system
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-operator-lease
  namespace: quorate-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate-operator-lease
subjects:
- kind: ServiceAccount
  name: quorate-operator
  namespace: quorate-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-operator
  namespace: quorate-system
  labels:
    app.kubernetes.io/name: quorate-operator
spec:
  # The second replica waits for the leader election lease, and takes over 15 s after the first dies.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-operator
    spec:
      serviceAccountName: quorate-operator
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: quorate-operator
      # By default Kubernetes leaves a replica on a lost node for 300 s, and both replicas may share a node after a drain.
      tolerations:
      - key: node.kubernetes.io/unreachable
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 30
      - key: node.kubernetes.io/not-ready
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 30
      # The user comes from the image, or is assigned by OpenShift.
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: operator
        image: quorate-operator:dev
        imagePullPolicy: IfNotPresent
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        ports:
        - name: metrics
          containerPort: 8080
        livenessProbe:
          httpGet:
            path: /healthz
            port: metrics
          periodSeconds: 10
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 5
        resources:
          requests:
            cpu: 50m
            memory: 64Mi
          limits:
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
