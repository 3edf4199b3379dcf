"""Development tools that are built on the tests, but are not tests themselves."""
