"""Determines which writes an operation loses when it discards a member's data.

1. An estimate, from logs and a few sampled writes
    kept_data                               its interface; kept_evidence reads for it
    kept_log, kept_snapshot, kept_cluster   one implementation for each kind of surviving data
    snapshot_mark, loss_size                the summary of a snapshot; the number of lost writes
2. A comparison of all keys, where the estimate shows a loss or is uncertain
    comparison_groups, lost_keys            which members are compared; the keys that they lose
    compared_kept                           the corrected estimate
3. lost_writes                              the statement that the plan prints, and the journal stores
"""
