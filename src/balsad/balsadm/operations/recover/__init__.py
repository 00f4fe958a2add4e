"""The plans and steps of repairs. Old data is moved aside, never deleted.

Replacing one member
    member_selection, member_planner   select the member, and check its host
    member_plan, replace_member        the plan and the goal; the steps
    member_exchange                    the changes to the member list

Creating a new cluster
    rebuild, rebuild_layout            the planner: its source; its members and hosts
    rebuild_request, rebuild_hosts     what the operator has asked for; the servers that must stop
    outage_gate, partitions, search,   refusals: a quorum, a firewall, newer data at a former address,
    distribution_procedure,            a product with a procedure of its own,
    old_cluster                        or an old member that would keep serving
    survivors, source_choice           choose the newest log, and verify that member's data
    source_report                      what the plan says about that member
    cluster_plan, db_metadata          the plan; what it needs to know about a db file
    first_member, later_members        whether one member starts alone; how the others join it
    root_access                        whether balsadm can log in as root; the verification if it cannot
    survivor_patch                     makes its data without a copy of its db file
    source_conversion                  makes the members' data, with new_data and v2_data
    succession                         its first revision, and its timeline in the backups
    new_cluster, kept_source           the steps; what they tell the data gate about the source
    survivor_steps, survivor_copy      the steps that copy a surviving member; whether that copy is still current
    rebuild_resumption                 the steps to repeat after an interruption
    cluster_startup                    waits for the new members
    rebuild_goal, rebuild_outcome      compare the result with the source, and report it

Both
    control_planes                     restart the clients that have cached the old data, or say which to restart

Other repairs
    free_space, defrag_space           compact and defragment a full database; the disk space for that
    space_plan, space_goal             its plan; the check of its result
    start_members, move_leader, compaction, clean, snapshot_export
"""
