"""Software bills of materials in the CycloneDX format."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cyclonedx.contrib.license.factories import LicenseFactory
from cyclonedx.model.bom import Bom, BomMetaData
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.output.json import JsonV1Dot6
from packageurl import PackageURL

from .components import Package
from .source import Source

SUFFIX: Final = ".cdx.json"
_CPE_PRODUCTS: Final = {"python": "python:python", "openssl": "openssl:openssl", "glibc": "gnu:glibc"}
"""Vulnerability databases list these by CPE name rather than as conda packages."""


def write(name: str, packages: Iterable[Package], dist: Path, source: Source) -> Path:
    """`name` is that of the archive or image, without its extension."""
    product = Component(name=name, version=source.version, type=ComponentType.APPLICATION, bom_ref=name)
    components = [_component(package) for package in packages]
    bom = Bom(
        components=components,
        metadata=BomMetaData(component=product, timestamp=datetime.fromtimestamp(source.epoch, UTC)),
        serial_number=uuid.uuid5(uuid.NAMESPACE_URL, f"{name}/{source.commit}"),
    )
    bom.register_dependency(product, components)
    path = dist / f"{name}{SUFFIX}"
    path.write_text(JsonV1Dot6(bom).output_as_string(indent=1) + "\n")
    return path


def _component(package: Package) -> Component:
    purl = PackageURL(type=package.registry, name=package.name, version=package.version)
    return Component(
        name=package.name,
        version=package.version,
        purl=purl,
        bom_ref=str(purl),
        cpe=_cpe(package.name, package.version),
        licenses=[LicenseFactory().make_from_string(package.licence)],
        components=_linked_components(package),
    )


def _linked_components(package: Package) -> Iterator[Component]:
    """What a wheel declares as linked into it (PEP 770), such as the OpenSSL of cryptography."""
    declared = [item for path in package.sboms for item in json.loads(path.read_text()).get("components", ())]
    for name, version, purl in sorted(
        {(item["name"], item.get("version", ""), item.get("purl", "")) for item in declared}
    ):
        yield Component(
            name=name,
            version=version,
            purl=PackageURL.from_string(purl) if purl else None,
            cpe=None if purl.startswith("pkg:cargo/") else _cpe(name, version),
            bom_ref=f"{package.name}/{purl or name + version}",
        )


def _cpe(name: str, version: str) -> str | None:
    return f"cpe:2.3:a:{_CPE_PRODUCTS[name]}:{version}:*:*:*:*:*:*:*" if name in _CPE_PRODUCTS else None
