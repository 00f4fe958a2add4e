"""What every benchmark needs: its settings, the servers, and their CPU time and memory."""
