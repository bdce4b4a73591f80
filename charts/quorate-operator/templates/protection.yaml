{{- /* An operator that is confined to some namespaces cannot create this policy (operator/src/kubernetes/protection.rs). Like the CRD, it is kept on uninstall. */ -}}
{{- if and .Values.crds.install .Values.watchNamespaces }}
{{- $name := include "quorate-operator.fullname" . }}
{{- $labels := include "quorate-operator.labels" . }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-definition
  labels: {{- $labels | nindent 4 }}
  annotations: {argocd.argoproj.io/sync-options: Prune=false, helm.sh/resource-policy: keep}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [apiextensions.k8s.io]
      apiVersions: ["*"]
      operations: [DELETE]
      resources: [customresourcedefinitions]
      resourceNames: [quorateclusters.quorate.io]
  validations:
  - expression: "has(oldObject.metadata.annotations) && 'quorate.io/delete-clusters' in oldObject.metadata.annotations && oldObject.metadata.annotations['quorate.io/delete-clusters'] == 'true'"
    message: "every QuorateCluster would be deleted with this CRD. To uninstall the operator alone, and leave the clusters running: kubectl delete -f config/operator.yaml --selector='!pod-security.kubernetes.io/enforce'. To delete them all: kubectl annotate crd quorateclusters.quorate.io quorate.io/delete-clusters=true, then delete it while the operator runs"
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-definition
  labels: {{- $labels | nindent 4 }}
  annotations: {argocd.argoproj.io/sync-options: Prune=false, helm.sh/resource-policy: keep}
spec:
  policyName: {{ $name }}-definition
  validationActions: [Deny]
{{- end }}
