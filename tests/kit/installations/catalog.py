"""The tested installations. docs/reference/installations.md shows the same table."""

from tests.kit.installations import containers, services

INSTALLATIONS = {
    "debian": services.DebianPackage(),
    "balsad": services.BalsadPackage(),
    "guide": services.OperatorGuide(),
    "kubespray": services.Kubespray(),
    "pigsty": services.Pigsty(),
    "autobase": services.Autobase(),
    "contrib": services.ContribUnit(),
    "hardened": services.HardenedHost(),
    "kubeadm": containers.Kubeadm(),
    "container": containers.ContainerUnderUnit(),
    "compose": containers.Compose(),
}
OPERATIONS = (
    "restart --set",
    "certs renew",
    "recover member",
    "recover quorum",
    "restore",
    "upgrade",
    "member add",
    "member move",
    "member remove",
)
REFUSED = {
    "kubeadm": {"member add"},
    "container": {"restart --set", "upgrade", "member add", "member move"},
    "compose": {"restart --set", "upgrade", "member add", "member move"},
}
"""The operations that balsadm refuses before any change. All others must work."""
