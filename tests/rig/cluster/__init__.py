"""Clusters of real processes: their nodes, networks and disks, and the workload that checks them."""
