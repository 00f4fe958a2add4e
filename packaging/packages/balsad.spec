# The .rpm; tools/release/packages.py fills in the @...@ placeholders.
Name: balsad
Version: @VERSION@
# rpm upgrades only to a higher version or release: raise this for new packages of the same version.
Release: 2
Summary: @SUMMARY@
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= @GLIBC@
Requires(post): shadow-utils
Provides: etcd = @ETCD@
Conflicts: etcd
Provides: balsadm = @VERSION@

%description
@DESCRIPTION@

%install
cp -a @TREE@/. %{buildroot}/

%post
@INSTALL@

%posttrans
@ADOPT@

%preun
if [ "$1" = 0 ]; then
@REMOVE@
fi

%postun
@RELOAD@

%files
%defattr(-,root,root,-)
%config(noreplace) /etc/default/etcd
/usr/bin/*
/usr/lib/balsad
/usr/lib/systemd/system/*
/usr/share/doc/balsad
/usr/share/man/man1/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/*/*
