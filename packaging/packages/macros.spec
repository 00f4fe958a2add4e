# Precedes both spec files: the files are packed unchanged and reproducibly.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w3.xzdio
%global _buildhost balsad
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
