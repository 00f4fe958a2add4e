"""The files of a release, built by `make dist` into `dist/`.

| Module | Builds |
|---|---|
| `wheels` | wheels for each Python, compiled; one pure; the sdist |
| `archive` | the directory with a bundled Python, `.tar.zst` and `.tar.gz` |
| `image` | an OCI archive with the same programs |
| `packages` | `.deb` and `.rpm`, of balsad and of balsadm alone |
| `balsadm_wheel`, `client` | the wheels of balsadm alone and of the client alone |
| `shell_files` | the man page and shell completion |
| `licenses`, `sbom` | the licence texts and bills of materials of the `components` |

`source` provides the version and a clean copy of the source, `conda` the Pythons and the compiler, and `packing`
reproducible archives. See docs/internals/releasing.md.
"""
