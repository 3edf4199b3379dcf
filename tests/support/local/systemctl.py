"""A stand-in for `systemctl show` and `systemctl is-active` that knows several units."""

SYSTEMCTL = """#!/bin/sh
[ "$1" != --version ] || exec echo "systemd VERSION"
for unit; do :; done
file=${0%/*}/$unit
[ -e "$file" ] || file=${0%/*}/unknown-unit
while IFS= read -r line; do
    case "$* " in
        is-active*) [ "$line" != ActiveState=inactive ] || exit 3 ;;
        *"-p ${line%%=*} "*) printf '%s\\n' "$line" ;;
    esac
done < "$file"
"""


def install_systemctl(directory, units, version="252 (252.39-1~deb12u1)"):
    """``units`` has the lines that systemd 252 shows for each name. A unit is active unless it has
    the line ActiveState=inactive."""
    (directory / "systemctl").write_text(SYSTEMCTL.replace("VERSION", version))
    (directory / "systemctl").chmod(0o755)
    (directory / "unknown-unit").write_text("LoadState=not-found\nActiveState=inactive\n")
    for name, lines in units.items():
        file = directory / (name if "." in name else f"{name}.service")
        file.write_text("".join(f"{line}\n" for line in lines))
