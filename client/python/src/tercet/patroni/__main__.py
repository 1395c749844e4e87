"""`python -m tercet.patroni --validate-config FILE`: Patroni's own validator crashes on a DCS that it does not ship."""

from typing import Any

from patroni import validator
from patroni.__main__ import main

if __name__ == "__main__":
    sections: Any = validator.schema.validator
    stores = next(case for key, case in sections.items() if isinstance(key, validator.Or) and "tercet" in key.args)
    stores._schema["tercet"] = {"proxy": str, validator.Optional("tenant"): str, validator.Optional("token"): str}
    main()
