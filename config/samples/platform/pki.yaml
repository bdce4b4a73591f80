# A self-signed CA, for a start. If you have a ClusterIssuer, delete this file and name that issuer in cluster.yaml.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: self-signed, namespace: db}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: platform-ca, namespace: db}
spec: {isCA: true, commonName: platform-ca, secretName: platform-ca, duration: 87600h, issuerRef: {name: self-signed}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: platform-ca, namespace: db}
spec: {ca: {secretName: platform-ca}}
