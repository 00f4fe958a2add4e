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
