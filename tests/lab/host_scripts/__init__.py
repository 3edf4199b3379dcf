"""Code that runs on a lab host: stand-ins for service, sudo, id, sh and reboot, and the functions
that start and stop the broker.

Import only the standard library and this package. For speed, the scripts run without site-packages.
"""
