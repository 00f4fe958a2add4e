"""Determines which writes a repair loses when it discards a member's data, so that its plan can state them.

The data that survives is the *kept* data. For example, the restore of a snapshot at revision 100 over a member at 120
loses revisions 101 to 120. operations/engine/data_gate.py runs these steps:

1. Count the lost writes by logs and revisions. The gate repeats this during the outage
    kept_data                               the interface of an estimate, and the count of lost writes
    kept_log, kept_snapshot, kept_cluster   one implementation for each kind of kept data
    kept_evidence                           reads the samples
    snapshot_mark                           summarizes a snapshot for the journal
2. Compare all keys, unless something else proves that none is lost
    compared_groups                         selects the members
    lost_keys                               lists their lost keys
    corrected_estimate                      corrects the count of step 1
3. State the result
    lost_writes                             what the plan prints, and the journal stores
"""
