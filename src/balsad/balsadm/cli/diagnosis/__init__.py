"""The functions of `status`, `doctor`, `top`, `explain`, `du` and `check-disk`."""
