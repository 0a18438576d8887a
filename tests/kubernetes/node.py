"""Starts Kubernetes on a single node, inside the sandbox. Its programs end with the sandbox."""

import json
import os
import resource
import secrets
import subprocess
from pathlib import Path

from shell import run, wait_until

PROGRAMS = [
    *["catatonit", "conntrack", "containerd", "ctr", "etcd", "ip", "iptables", "nft", "openssl", "runc"],
    *[
        "coredns",
        "helm",
        "helm4",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
        "kubectl",
        "kubelet",
    ],
    "/usr/lib/cni/bridge",
]
PAUSE_IMAGE = "localhost/pause:latest"

NAME = "localhost"
ADDRESS = "10.244.0.1"
PODS = "10.244.0.0/16"
SERVICES = "10.96.0.0/16"
# Where pods reach the API server.
API_SERVICE = "10.96.0.1"
BRIDGE = "cni0"
# kubeadm's default. The cache must stay, because it is what keeps a replaced pod's old address alive.
DNS_CACHE_SECONDS = 30
# A released volume is not used again.
VOLUME_COUNT = 120


def start(work: Path) -> None:
    """Starts the cluster, and waits until it accepts pods."""
    os.chdir(work)
    Path("log").mkdir()
    create_network()
    create_credentials()
    start_containerd(work)
    start_control_plane()
    start_kubelet()
    start_dns()
    create_volumes(work / "volumes")


def spawn(program: str, *options: str) -> None:
    """Starts a program in the background, with its output in log/."""
    with Path("log", program).open("w") as log:
        subprocess.Popen([program, *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def create_network() -> None:
    """Creates the bridge for the pods. There is no default route."""
    for command in [
        "link set lo up",
        f"link add {BRIDGE} address 02:00:0a:f4:00:01 up type bridge",
        f"address add {ADDRESS}/16 dev {BRIDGE}",
        f"route add {SERVICES} dev {BRIDGE}",
    ]:
        run("ip", *command.split())
    for setting in ["ipv4/ip_forward", "bridge/bridge-nf-call-iptables"]:
        Path("/proc/sys/net", setting).write_text("1")


def create_credentials() -> None:
    """Creates the API server's certificate, and the one token with which all programs use it."""
    run(
        *["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api"],
        *["-addext", f"subjectAltName=IP:{ADDRESS},IP:{API_SERVICE}", "-keyout", "api.key", "-out", "api.crt"],
    )
    token = secrets.token_hex()
    Path("tokens").write_text(f"{token},tester,tester,system:masters\n")
    cluster = {"server": f"https://{ADDRESS}:6443", "certificate-authority": str(Path("api.crt").resolve())}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    Path("kubeconfig").touch(mode=0o600)
    Path("kubeconfig").write_text(json.dumps(config))


def start_containerd(work: Path) -> None:
    """Starts the container runtime. Each new pod gets the next address, so a replaced one never has its old one."""
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": SERVICES}]}
    bridge = {"type": "bridge", "bridge": BRIDGE, "isGateway": True, "hairpinMode": True, "ipam": addresses}
    Path("cni").mkdir()
    Path("cni/bridge.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "bridge", "plugins": [bridge]}))

    settings = {
        "cni.bin_dir": "/usr/lib/cni",
        "cni.conf_dir": str(work / "cni"),
        "disable_apparmor": True,
        "restrict_oom_score_adj": True,
        "sandbox_image": PAUSE_IMAGE,
    }
    lines = [f"{key} = {json.dumps(value)}" for key, value in settings.items()]
    Path("containerd.toml").write_text("\n".join(["version = 2", '[plugins."io.containerd.grpc.v1.cri"]', *lines]))
    spawn("containerd", "--config=containerd.toml")


def start_control_plane() -> None:
    """Starts etcd, the API server, the controllers and the scheduler."""
    etcd = "http://127.0.0.1:2379"
    spawn("etcd", "--data-dir=etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}")
    spawn(
        "kube-apiserver",
        f"--advertise-address={ADDRESS}",
        "--authorization-mode=RBAC",
        f"--etcd-servers={etcd}",
        "--kubelet-preferred-address-types=Hostname",
        "--service-account-issuer=test",
        "--service-account-key-file=api.key",
        "--service-account-signing-key-file=api.key",
        f"--service-cluster-ip-range={SERVICES}",
        "--tls-cert-file=api.crt",
        "--tls-private-key-file=api.key",
        "--token-auth-file=tokens",
    )
    wait_until("the API server is ready", lambda: run("kubectl", "get", "--raw=/readyz"))

    alone = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    spawn("kube-controller-manager", *alone, "--root-ca-file=api.crt", "--flex-volume-plugin-dir=/run/plugins")
    spawn("kube-scheduler", *alone)


def start_kubelet() -> None:
    """Starts kubelet and kube-proxy, with settings that leave the host's kernel alone."""
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": "127.0.0.1",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "evictionHard": {"memory.available": "0%"},
        "failCgroupV1": False,
        "failSwapOn": False,
        "imageGCHighThresholdPercent": 100,
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "oomScoreAdj": 0,
        "protectKernelDefaults": True,
        "resolvConf": "",
        "volumePluginDir": "/run/plugins",
    }
    Path("kubelet.json").write_text(json.dumps(config))
    identity = ["--kubeconfig=kubeconfig", f"--hostname-override={NAME}"]
    spawn("kubelet", *identity, "--config=kubelet.json", f"--node-ip={ADDRESS}")
    wait_until("the node is ready", lambda: run("kubectl", "wait", "--for=condition=Ready", f"node/{NAME}"))
    spawn("kube-proxy", *identity, "--proxy-mode=nftables", "--conntrack-max-per-core=0", "--oom-score-adj=0")

    # The members' anti-affinity does not apply to a node without this label.
    run("kubectl", "label", "node", NAME, "kubernetes.io/hostname-")


def start_dns() -> None:
    """Starts CoreDNS, which forwards no query."""
    lines = [
        ". {",
        f"bind {ADDRESS}",
        f"cache {DNS_CACHE_SECONDS}",
        "kubernetes cluster.local in-addr.arpa {",
        "kubeconfig kubeconfig",
        f"ttl {DNS_CACHE_SECONDS}",
        "}",
        "}",
    ]
    Path("Corefile").write_text("\n".join(lines))
    spawn("coredns")


def create_volumes(parent: Path) -> None:
    """Creates the default storage class, whose volumes are directories."""
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    items: list[dict[str, object]] = [
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "directories", "annotations": default},
            "provisioner": "kubernetes.io/no-provisioner",
        }
    ]
    any_node = {"matchExpressions": [{"key": "kubernetes.io/arch", "operator": "Exists"}]}
    for number in range(VOLUME_COUNT):
        directory = parent / f"volume-{number}"
        # A new file system has this directory, which only root may read.
        (directory / "lost+found").mkdir(mode=0o700, parents=True)
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "10Gi"},
            "local": {"path": str(directory)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
            "storageClassName": "directories",
        }
        items.append(
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": directory.name}, "spec": spec}
        )
    run("kubectl", "create", "--filename=-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
