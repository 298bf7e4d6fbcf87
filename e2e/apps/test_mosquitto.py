"""mosquitto with mosquitto_pub and mosquitto_sub."""

import uuid
from typing import ClassVar

from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import HOST, ROOT
from harness.front import Proxy
from harness.gateway import TlsRoute
from harness.processes import Process, new_folder, run


class Mosquitto(AppTest):
    broker: ClassVar[Process]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        config = new_folder() / "mosquitto.conf"
        config.write_text(f"listener {cls.port} 127.0.0.1\nallow_anonymous true\nlog_type all\n")
        cls.broker = cls.serve("mosquitto", "-c", config)

    def check_delivery_across_rotation_and_restart(self, front: Proxy, *tls_options: str) -> None:
        name = uuid.uuid4().hex
        options = ("-h", HOST, "-p", front.port, "--cafile", ROOT.crt, *tls_options, "-t", name, "-q", 1)
        sent: list[str] = []
        with Process("mosquitto_sub", *options, "--id", name) as subscriber:

            def publish() -> None:
                sent.append(f"message {len(sent)}\n")
                run("mosquitto_pub", *options, "-m", sent[-1].strip())
                subscriber.wait_for_output(sent[-1])

            self.broker.wait_for_output(f"Sending SUBACK to {name}")
            repeat_across_rotation_and_restart(front, publish)
            self.assertEqual(subscriber.output(), "".join(sent))
        self.assertEqual(self.broker.output().count(f"Sending CONNACK to {name}"), 1, "the subscriber reconnected")

    @through(TlsRoute)
    def test_a_subscription_survives_rotation_and_restart(self, front: Proxy) -> None:
        self.check_delivery_across_rotation_and_restart(front)

    @through(TlsRoute)
    def test_a_subscription_with_alpn_survives_rotation_and_restart(self, front: Proxy) -> None:
        self.check_delivery_across_rotation_and_restart(front, "--tls-alpn", "mqtt")
