# shellcheck shell=sh
# Whether the clients of a member use TLS.

# SECONDS PORT... Prints ADDRESS:PORT and `tls` or `plain` for each connection that sends data to one of the ports, and
# `done` at the end. A TLS record begins with its type and the major version 3; nothing else of a packet is examined.
watch_client_packets() {
    python3 -I -c '
import select, socket, struct, sys, time
end, ports, seen, sockets = time.time() + float(sys.argv[1]), set(map(int, sys.argv[2:])), {}, []
for family in (socket.AF_INET, socket.AF_INET6):
    try:
        sockets.append(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP))
    except OSError:
        if family == socket.AF_INET:
            raise
while time.time() < end:
    for raw in select.select(sockets, [], [], 0.1)[0]:
        packet, sender = raw.recvfrom(128)
        segment = packet[(packet[0] & 15) * 4 :] if raw.family == socket.AF_INET else packet
        source, target = struct.unpack("!HH", segment[:4])
        data = segment[(segment[12] >> 4) * 4 :]
        if target in ports and len(data) > 1:
            client = "%s:%d" % (sender[0], source)
            seen[client] = seen.get(client) or (20 <= data[0] <= 23 and data[1] == 3)
for client, is_tls in seen.items():
    print(client, "tls" if is_tls else "plain")
print("done")
' "$@" 2> /dev/null || true
}
