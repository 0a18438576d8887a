image: ""
replicaCount: 1
dataLogDir: ""
