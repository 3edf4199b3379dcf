"""Draw docs/page.png, the HTML report of a sample roll: ``python -m tests.tools.page_picture``.

It needs the Debian package chromium-headless-shell, but no cluster.
"""

import subprocess
import tempfile
from pathlib import Path

from tests.support.samples.html_reports import ScriptedRun

PICTURE = Path(__file__).parents[2] / "docs" / "page.png"
CHROMIUM = ("chromium-headless-shell", "--no-sandbox", "--hide-scrollbars", "--window-size=900,830")


def main() -> None:
    """Draw the top of the report for six brokers, restarted in batches of two."""
    run = ScriptedRun(brokers=6, batch=2)
    run.roll()
    run.end(0, "all 6 brokers in the plan were restarted, and the cluster is healthy", "done")
    with tempfile.TemporaryDirectory() as directory:
        page = Path(directory, "roll.html")
        page.write_text(run.page, encoding="utf-8")
        subprocess.run([*CHROMIUM, f"--screenshot={PICTURE}", page.as_uri()], check=True)


if __name__ == "__main__":
    main()
