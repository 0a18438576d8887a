apiVersion: v2
name: zookeeper
description: Imitates the names, labels, volumes and probes of Bitnami's chart, version 13
version: 13.0.0
