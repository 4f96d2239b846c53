"""The proxies and mapped paths that an earlier commit has stored are still understood."""

import shutil
from pathlib import Path

from majula.datadir import decode_stored, load_file
from majula.proxy.entries import Entries, Mapping, mapping_socket
from majula.proxy.operations import MappedPath, Proxy, ProxyTarget

SHOP = Proxy(
    name="shop",
    hosts=("shop.example.org",),
    targets=(ProxyTarget("https://127.0.0.1:8443", "garage", weight=3), ProxyTarget("https://127.0.0.1:8443", "house")),
    path="/shop",
    strip=True,
    strategy="client",
    check="/health",
    timeout_s=30,
    networks=("192.0.2.0/24",),
    verify=False,
    tls_name="inner.example.org",
)
MAPPINGS = (
    Mapping(MappedPath("/camera", "garage", "http://127.0.0.1:8000", {"size": "small"})),
    Mapping(MappedPath("/door", "house", "http://127.0.0.1:8001"), gateway="gateway:18080", session="s1"),
)


def test_stored_proxies_and_mapped_paths_have_all_their_fields(tmp_path):
    stored = shutil.copytree(Path(__file__).parent / "proxies1", tmp_path / "copy")
    entries = load_file(stored / "proxies.json", lambda content: decode_stored(content, kind=Entries))
    assert entries.proxies == {"shop": SHOP}
    assert entries.mappings == {mapping_socket(mapping.entry): mapping for mapping in MAPPINGS}
