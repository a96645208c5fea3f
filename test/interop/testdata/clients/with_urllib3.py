import os
import sys

import urllib3

pool = urllib3.PoolManager()  # replaced by the guide's line
print(pool.request("GET", sys.argv[1]).data.decode())
