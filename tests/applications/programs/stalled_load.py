"""A bulk load whose server reads nothing for a while. The argument is the connection string."""

import io
import sys

import psycopg2

ROWS = "0\tfirst\n" + ("1\t" + "x" * 1000 + "\n") * 30_000
"""More than the socket buffers on the way can hold."""

if __name__ == "__main__":
    with psycopg2.connect(sys.argv[1]) as connection:
        connection.cursor().copy_expert("COPY stalling FROM STDIN", io.StringIO(ROWS))
