"""The members' hosts: how a member is installed, and how it is stopped, started and changed.

Operations use `inspection.inspect_installation`, `detection.supervisor_of` and the functions of the modules below.
Only this package runs scripts on a host, and only `supervisors` knows the kinds of host.

    inspection.py      selects a member's server on its host; evidence.py confirms its data directory
    detection.py       the list of supervisors; asks each which servers it has, and whether it controls a member
    supervisors/       one module or package for each kind of host, behind one interface
    transport/         the one remote call
    rounds.py          the facts that are asked together; transport/reading.py keeps their answers
    model/             plain values: hosts, installations, servers, settings and their syntax

    data_transfer.py, placement.py    fetch a member's data, and put new data in its place
    last_segment.py                   fetches the end of a WAL without its reserved space
    files.py, directories.py, programs.py, processes.py, pki.py, network.py, diagnostics.py
                                      questions and changes that are the same for every kind of host
    usage.py                          the CPU, memory, volumes and sockets of a member's process
    client_traffic.py, api_servers.py   who uses a member, and how; client_files.py has the TLS files for that
    config_age.py                     whether a config file was modified after its member started
    mounts.py                         whether the disks of a member's data and WAL are mounted
    defragmentation.py                the space for a defragmentation, and the files that a failed one leaves
    owner_records.py                  the user that a member with a start command was last seen running as
    rejoining.py                      whether a member would return to its cluster after a restart
    host_script.py                    the script of `--print`
    scripts/                          the shell functions of these modules
"""
