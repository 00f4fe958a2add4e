"""Determines which writes an operation loses when it discards a member's data.

lost_writes.py   a plan's statement about lost writes, as the journal stores it
kept_data.py     decides which of a member's writes the surviving data lacks; kept_evidence.py reads for it
lost_keys.py     corrects the statement by a comparison of all keys
"""
