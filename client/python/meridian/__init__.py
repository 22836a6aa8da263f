"""Client of the Meridian time-series database.

    with meridian.connect("http://127.0.0.1:5434") as client:
        client.write("conditions", frame)
        client.query("SELECT * FROM conditions WHERE device = $1", "roof").to_pandas()
"""

from ._client import Client, Rejected, Report, Rows, WriteError, connect
from ._endpoints import Error

__version__ = "0.4.0"
__all__ = ["Client", "Error", "Rejected", "Report", "Rows", "WriteError", "connect"]
