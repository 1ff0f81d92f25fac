"""The measurements and reports of `bench`, `busy-disk`, `charts`, `everyday`, `headline` and `large`."""
