"""`python -m aftercommit --app MODULE:BUS COMMAND`"""

import pkgutil
import sys
from argparse import ArgumentParser

from ._bus import AsyncBus, Bus
from ._command import add_arguments, run

parser = ArgumentParser(prog="python -m aftercommit", description="Run a command with an application's bus.")
parser.add_argument("--app", required=True, metavar="MODULE:BUS", help="the bus, such as shop.events:bus")
add_arguments(parser)
options = parser.parse_args()
bus = pkgutil.resolve_name(options.app)
if not isinstance(bus, Bus | AsyncBus):
    parser.error(f"{options.app} is not a bus; write the module and the variable, as in shop.events:bus")
sys.exit(run(bus, options.command, options.arguments))
