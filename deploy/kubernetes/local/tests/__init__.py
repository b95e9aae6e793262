"""The modules `test_*` need nothing. The modules `live_*` start clusters, and `selftest` runs them."""
