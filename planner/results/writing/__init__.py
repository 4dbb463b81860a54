"""Writers, which render one layout of an answer for the terminal, `print` and notebooks.

A *view* is a function `write_x(out, x)` that passes the parts of an answer to a `Writer` in reading
order. `text.as_text(write_x, x)` and `notebook.as_html(write_x, x)` return what it writes.
"""
