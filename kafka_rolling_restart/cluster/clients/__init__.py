"""--watch-clients: follow the offsets that producers write and consumer groups commit."""
