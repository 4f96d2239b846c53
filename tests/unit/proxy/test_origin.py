"""The beginning of a site's URL."""

from majula.proxy.nginx import origin
from majula.proxy.settings import ProxySettings


def test_url_has_the_port_of_the_web_server_in_front():
    settings = ProxySettings(data_dir="", http="127.0.0.1:18880", https_in_front=True, public_https_port=8443)
    assert origin("http", "photos.test", settings) == "https://photos.test:8443"
