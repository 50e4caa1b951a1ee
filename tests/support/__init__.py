"""The code that the test scripts share. A script adds the folder `tests` to `sys.path` to import it."""
