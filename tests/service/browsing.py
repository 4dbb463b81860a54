"""What a user does on the web page, as steps for Playwright."""

DROP = """files => {
  const dataTransfer = new DataTransfer();
  for (const [name, raw] of files) dataTransfer.items.add(new File([new Uint8Array(raw)], name));
  document.body.dispatchEvent(new DragEvent("drop", {dataTransfer, bubbles: true}));
}"""


def see(page, selector):
    """Wait for something, and return its text; nothing is wider than the window then."""
    # A handle could outlive its element, such as a heading that the full answer replaces.
    text = page.locator(f"{selector} >> visible=true").first.text_content()
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    return text


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def fill(page, values):
    for label, value in values.items():
        field = page.get_by_label(label, exact=True)
        is_choice = field.evaluate("field => field.tagName") == "SELECT"
        (field.select_option if is_choice else field.fill)(value)


def drop(page, name, content):
    page.evaluate(DROP, [[name, list(content.encode() if isinstance(content, str) else content)]])


def saved(page, selector, folder):
    with page.expect_download() as download:
        page.click(selector)
    download.value.save_as(file := folder / download.value.suggested_filename)
    return file


def revisit(page):
    """Reload, go to the start page, and come back."""
    page.reload()
    page.click("text=Start page")
    see(page, ".core button")
    page.go_back()
