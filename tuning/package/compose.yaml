# A three-member ensemble on one host, for evaluation. In production, run each member on its own host.
#
#   docker compose -f tuning/package/compose.yaml up --build
#   ringkeeper status --server 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
#
# In a release's archive, build the image as its Containerfile describes, and leave out --build.
#
# The members have the image's health check, which runs every 5 s and tolerates 90 s of failures.

x-member: &member
  image: ringkeeper
  restart: unless-stopped
  # Container engines block io_uring by default, so the server uses epoll. To allow io_uring, uncomment the two settings below.
  # In a release's archive, the profile is ../seccomp.json.
  # security_opt: ["seccomp=seccomp.json"]
  ulimits:
    # memlock: -1
    # Each client needs one file. If the engine may not set this limit, no container starts; lower it to what the host allows.
    nofile: 65536
  # A graceful shutdown completes in-flight requests and transfers leadership.
  stop_grace_period: 90s

x-servers: &servers server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181

services:
  zoo1:
    <<: *member
    build: { context: ../.., dockerfile: tuning/package/Containerfile }
    hostname: zoo1
    ports: ["127.0.0.1:2181:2181"]
    environment: { ZOO_MY_ID: 1, ZOO_SERVERS: *servers }
    volumes: ["data1:/data", "datalog1:/datalog"]
  zoo2:
    <<: *member
    hostname: zoo2
    ports: ["127.0.0.1:2182:2181"]
    environment: { ZOO_MY_ID: 2, ZOO_SERVERS: *servers }
    volumes: ["data2:/data", "datalog2:/datalog"]
  zoo3:
    <<: *member
    hostname: zoo3
    ports: ["127.0.0.1:2183:2181"]
    environment: { ZOO_MY_ID: 3, ZOO_SERVERS: *servers }
    volumes: ["data3:/data", "datalog3:/datalog"]

volumes: { data1: , datalog1: , data2: , datalog2: , data3: , datalog3: }
