"""The three kinds of client on psycopg2. The argument is the connection string.

`tests/applications/clients.py` describes the kinds and the output.
"""

import os
import sys
import threading
import time

import psycopg2


def report(kind, outcome):
    os.write(1, f"{kind}|{time.monotonic()}|{outcome}\n".encode())


def use(kind, cursor):
    while True:
        cursor.execute("INSERT INTO beat DEFAULT VALUES RETURNING server")
        report(kind, cursor.fetchone()[0])
        if kind == "new":
            return
        if kind == "waiting":
            cursor.execute("SELECT pg_sleep(3600)")
        time.sleep(0.05)


def run(kind):
    while True:
        try:
            connection = psycopg2.connect(sys.argv[1])
            connection.autocommit = True
            use(kind, connection.cursor())
            connection.close()
            time.sleep(0.25)
        except psycopg2.Error as error:
            report(kind, f"error: {' '.join(str(error).split())}")
            time.sleep(0.05)


if __name__ == "__main__":
    for name in ("busy", "waiting", "new"):
        threading.Thread(target=run, args=(name,)).start()
