"""The functions of `protect` and `backup`."""
