"""Values as Kubernetes' own encoder writes them, and the YAML that kubectl shows of them (tools/kubernetes/objects)."""

from __future__ import annotations

import base64
import json

import pytest

from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.finalizers import finalizers_of, without_finalizers
from balsad.balsadm.k8s.stored import How, read_stored
from balsad.balsadm.k8s.values import decode, decode_metadata
from balsad.balsadm.k8s.yaml_text import to_yaml
from tests.kit.samples import KUBERNETES_OBJECTS

OBJECTS = {sample["kind"]: sample for sample in json.loads(KUBERNETES_OBJECTS.read_text())}
REVISION = 48211907


def value_of(kind: str) -> bytes:
    return base64.b64decode(OBJECTS[kind]["value"])


@pytest.mark.parametrize("kind", OBJECTS)
def test_an_object_is_shown_as_kubectl_shows_it(kind: str) -> None:
    assert to_yaml(decode(value_of(kind), revision=REVISION)) == OBJECTS[kind]["yaml"]


@pytest.mark.parametrize("kind", OBJECTS)
def test_metadata_can_be_decoded_separately(kind: str) -> None:
    assert decode_metadata(value_of(kind)) == decode(value_of(kind))["metadata"]


def test_an_object_of_each_kind_is_read_as_protobuf_or_json() -> None:
    assert len(OBJECTS) >= 30
    assert {kind for kind in OBJECTS if read_stored(value_of(kind)).how is How.JSON} == {"Widget"}


def test_a_crd_is_shown_in_the_form_that_the_api_server_accepts() -> None:
    """Kubernetes stores apiextensions.k8s.io/v1beta1; seen beside kubectl 1.34."""
    schema, column = {"openAPIV3Schema": {"type": "object"}}, {"name": "Size", "type": "integer"}
    stored = {
        "apiVersion": "apiextensions.k8s.io/v1beta1",
        "kind": "CustomResourceDefinition",
        "spec": {
            "group": "example.com",
            "version": "v1",
            "validation": schema,
            "subresources": {"status": {}},
            "additionalPrinterColumns": [{**column, "JSONPath": ".spec.size"}],
            "preserveUnknownFields": False,
            "conversion": {
                "strategy": "Webhook",
                "webhookClientConfig": {"url": "u"},
                "conversionReviewVersions": ["v1"],
            },
            "versions": [{"name": "v1", "served": True, "storage": True}],
        },
    }

    shown = decode(json.dumps(stored).encode())

    assert shown["apiVersion"] == "apiextensions.k8s.io/v1"
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    assert shown["spec"] == {
        "group": "example.com",
        "conversion": {
            "strategy": "Webhook",
            "webhook": {"clientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]},
        },
        "versions": [{**version, "additionalPrinterColumns": [{**column, "jsonPath": ".spec.size"}]}],
    }


def test_managed_fields_are_shown_when_they_are_asked_for() -> None:
    metadata = decode(value_of("Pod"), managed_fields=True)["metadata"]

    assert metadata["managedFields"][0]["fieldsV1"] == {"f:metadata": {"f:labels": {".": {}}}}
    assert "resourceVersion" not in metadata


@pytest.mark.parametrize("kind", ["Pod", "Namespace", "PersistentVolume"])
def test_without_finalizers_a_value_is_what_kubernetes_would_write(kind: str) -> None:
    free = without_finalizers(value_of(kind))

    assert finalizers_of(value_of(kind)) != []
    assert free == base64.b64decode(OBJECTS[kind]["free"])
    assert finalizers_of(free) == []
    assert without_finalizers(free) == free


def test_a_value_without_finalizers_is_unchanged() -> None:
    assert finalizers_of(value_of("Secret")) == []
    assert without_finalizers(value_of("Secret")) == value_of("Secret")


def test_removing_finalizers_preserves_unknown_fields() -> None:
    envelope = b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09Namespace\x12"
    later = b"\xfa\x7f\x05later"
    held = b"\x0a\x0d" + later + b"\x72\x03a/b" + later
    free = b"\x0a\x08" + later + later

    assert without_finalizers(envelope + b"\x17" + held) == envelope + b"\x12" + free


def test_json_keeps_its_spaces_and_numbers() -> None:
    value = b'{ "kind":"Widget", "apiVersion":"a.b/v1",\n "metadata": {"finalizers": ["x"], "name":"w" } ,"n":1.0e3}\n'

    free = b'{ "kind":"Widget", "apiVersion":"a.b/v1",\n "metadata": {"name":"w" } ,"n":1.0e3}\n'
    assert without_finalizers(value) == free


def test_an_encrypted_value_is_named_with_its_provider() -> None:
    stored = read_stored(b"k8s:enc:aescbc:v1:key1:\x01\x02:\x03")

    assert (stored.how, stored.provider) == (How.ENCRYPTED, "aescbc key1")
    with pytest.raises(UnreadableValueError):
        decode(b"k8s:enc:aescbc:v1:key1:\x01\x02:\x03")


def test_malformed_values_are_refused() -> None:
    value = value_of("Pod")
    for size in range(0, len(value), 7):
        try:
            decode(value[:size])
        except UnreadableValueError:
            continue
        # Cut between two fields of the envelope, the object is whole.
        assert size > len(value) - 20
    for other in (b"", b"text", b"{", b"{}", b"[1]", b"k8s\0\xff\xff", b'{"kind":3,"apiVersion":"v1"}'):
        with pytest.raises(UnreadableValueError):
            decode(other)
