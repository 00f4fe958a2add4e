# Runs after an installation or upgrade. It neither starts nor stops a service.
getent passwd etcd > /dev/null ||
    useradd --system --user-group --home-dir /var/lib/etcd --no-create-home --shell /usr/sbin/nologin etcd
[ -d /var/lib/etcd ] || install -d -o etcd -g etcd -m 0700 /var/lib/etcd
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    if systemctl -q is-active etcd.service; then
        echo "balsad: etcd still runs as before: systemctl restart etcd, one member after the other"
    else
        echo "balsad: settings of etcd are in /etc/default/etcd; to start it: systemctl enable --now etcd"
    fi
fi
