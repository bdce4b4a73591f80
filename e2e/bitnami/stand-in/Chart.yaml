apiVersion: v2
name: etcd
description: Runs a real etcd with the names, labels, user and volume layout of Bitnami's chart, for the takeover test
version: 0.1.0
