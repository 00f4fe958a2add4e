"""What was released goes on working: programs written for an earlier balsad, run as they are by each later one."""
