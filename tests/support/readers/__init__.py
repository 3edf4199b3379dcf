"""Parsers for the tool's last lines, its reports and its manual."""
