"""What a server imports from which balsadm's processes are forked."""

import pkgutil

import balsad.balsadm


def modules_to_preload():
    modules = [module.name for module in pkgutil.walk_packages(balsad.balsadm.__path__, "balsad.balsadm.")]
    unused = (".ui", ".demo", ".zh", ".sftp", ".objects", ".s3_listing")
    needed = [name for name in modules if not any(part in name for part in unused)]
    needed += [f"balsad.client.{name}" for name in ("cluster", "continuity", "lease", "maintenance", "watch")]
    needed += [f"balsad.server.{name}" for name in ("embed", "offline.restore", "offline.new_member")]
    return ["balsad.base.tls.client", "encodings.idna", "_strptime", *needed]
