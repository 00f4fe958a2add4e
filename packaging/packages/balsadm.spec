# The .rpm of balsadm alone; tools/release/packages.py fills in the @...@ placeholders.
Name: balsadm
Version: @VERSION@
Release: 1
Summary: @SUMMARY@
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= @GLIBC@
Conflicts: balsad

%description
@DESCRIPTION@

%install
cp -a @TREE@/. %{buildroot}/

%files
%defattr(-,root,root,-)
/usr/bin/balsadm
/usr/lib/balsadm
/usr/lib/systemd/system/*
/usr/share/doc/balsadm
/usr/share/man/man1/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/*/*
