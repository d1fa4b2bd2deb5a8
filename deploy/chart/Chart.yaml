apiVersion: v2
name: postgres-r
description: PostgreSQL with synchronous multi-master replication
version: 0.1.0
kubeVersion: ">=1.27.0-0"
