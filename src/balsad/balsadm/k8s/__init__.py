"""Kubernetes' objects in etcd: decoded to plain values and YAML, without its API server or libraries.

    stored.py      the envelope: which kind it is, and how it is written
    compressed.py  the envelope around that one, where the API server compresses
    values.py      protobuf or JSON to what `kubectl get -o json` shows
    fields.py      numbers, types and names of all fields; `fields.json.gz` is made by tools/kubernetes
    served.py      what the API server changes on the way to its clients
    yaml_text.py   the same as `kubectl get -o yaml` writes it
    links.py       the owners and claims to which an object refers
    finalizers.py  finalizers and owners are cut out of the bytes; nothing is encoded again

Values are never written back from what was decoded: another order of fields, or a field of a later release, would be
lost on the way.
"""

from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.finalizers import finalizers_of, without_finalizers
from balsad.balsadm.k8s.stored import How, Stored, find_stored, read_stored
from balsad.balsadm.k8s.values import decode, decode_metadata
from balsad.balsadm.k8s.yaml_text import to_yaml

__all__ = [
    "How",
    "Stored",
    "UnreadableValueError",
    "decode",
    "decode_metadata",
    "finalizers_of",
    "find_stored",
    "read_stored",
    "to_yaml",
    "without_finalizers",
]
