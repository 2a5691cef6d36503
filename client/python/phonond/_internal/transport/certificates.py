"""The TLS options of a client."""

import os
import ssl
from typing import Any, Dict, Mapping

from ...exceptions import ConfigError

FILES = "ssl_ca_certs", "ssl_certfile", "ssl_keyfile"


def verifying(options: Mapping[str, Any]) -> Dict[str, Any]:
    """Returns options with TLS and the check of the host name, which redis-py omits before version 6.

    It loads the files once, because redis-py would report a bad one as a node that does not answer.
    """
    authority, certificate, key = (options.get(name) for name in FILES)
    if key and not certificate:
        raise ConfigError("ssl_keyfile needs ssl_certfile")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if authority:
            context.load_verify_locations(authority)
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot load ssl_ca_certs from {authority}: {error}") from None
    try:
        if certificate:
            context.load_cert_chain(certificate, key, options.get("ssl_password") or "")
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot load ssl_certfile from {certificate} with ssl_keyfile from "
                          f"{key or 'the same file'}: {error}") from None
    verifies = options.get("ssl_cert_reqs", "required") not in (None, "none", ssl.CERT_NONE)
    # redis-py opens the files at each connection, perhaps after a chdir.
    paths = {name: os.path.join(os.getcwd(), options[name]) for name in FILES if options.get(name)}
    return {"ssl_check_hostname": verifies, **options, **paths, "ssl": True}
