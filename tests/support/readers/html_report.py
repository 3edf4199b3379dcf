"""Parse the HTML report as a browser does, but strictly."""

from html.parser import HTMLParser

VOID_ELEMENTS = {"meta", "link", "br"}
ELEMENTS = {
    *("html", "head", "meta", "title", "link", "style", "body", "header", "main", "footer"),
    *("section", "div", "p", "h1", "h2", "b", "i", "br", "span", "code", "ul", "ol", "li", "time"),
    *("table", "thead", "tbody", "tr", "th", "td", "dl", "dt", "dd"),
    *("svg", "polygon", "polyline"),
}


class Reader(HTMLParser):
    """A strict parser: every element must be known and closed, and nothing may link elsewhere."""

    def __init__(self) -> None:
        super().__init__()
        self.open: list[str] = []
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self.words: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        assert tag in ELEMENTS, tag
        attributes = dict(attrs)
        assert len(attributes) == len(attrs)
        for name, value in attributes.items():
            assert not name.startswith("on") and name not in ("src", "action", "srcdoc")
            assert name != "href" or (value or "").startswith("data:image/svg+xml,")
        self.elements.append((tag, attributes))
        if tag not in VOID_ELEMENTS:
            self.open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        if self.open and self.open[-1] != "style":
            self.words.append(data)


def read(page: str) -> Reader:
    """Parse a whole HTML report. Raises `AssertionError` if it breaks the rules of `Reader`."""
    reader = Reader()
    reader.feed(page)
    reader.close()
    assert reader.open == []
    return reader


def text_of(page: str) -> str:
    """Return the text of an HTML report, without markup or styles."""
    return " ".join(" ".join(read(page).words).split())
