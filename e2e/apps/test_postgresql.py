"""PostgreSQL and psql, which starts with an SSLRequest, or with a TLS handshake for the ALPN protocol `postgresql`."""

from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import HOST, ROOT, issue
from harness.front import Proxy
from harness.gateway import PassthroughTlsRoute, ReencryptingTlsRoute, TlsRoute
from harness.processes import Process, new_folder, run

PASSWORD = "password-of-the-tester"
USES_TLS = "select ssl from pg_stat_ssl where pid = pg_backend_pid()"


def psql(front: Proxy, options: str = "sslnegotiation=direct") -> list[str]:
    server = f"host={HOST} hostaddr=127.0.0.1 port={front.port} dbname=postgres user=tester password={PASSWORD}"
    tls = f"sslmode=verify-full sslrootcert={ROOT.crt} {options}"
    return ["psql", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", f"{server} {tls}"]


class PostgreSql(AppTest):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        data, password = new_folder(), new_folder() / "password"
        password.write_text(PASSWORD)
        run("initdb", "--no-sync", "--auth=scram-sha-256", "--username=tester", f"--pwfile={password}", data)
        certificate = issue()
        server = cls.serve(
            *("postgres", "-D", data, "-h", "127.0.0.1", "-p", cls.port, "-k", ""),
            *("-c", "ssl=on", "-c", f"ssl_cert_file={certificate.crt}", "-c", f"ssl_key_file={certificate.key}"),
            # Files in /dev/shm would outlive a killed server.
            *("-c", "dynamic_shared_memory_type=mmap"),
        )
        server.wait_for_output("ready to accept connections")

    @through(TlsRoute)
    def test_an_ssl_request_is_terminated(self, front: Proxy) -> None:
        self.assertEqual(run(*psql(front, "sslnegotiation=postgres"), "-c", USES_TLS), "f\n")

        with self.assertRaisesRegex(AssertionError, "FATAL: +TLS is required"):
            run(*psql(front, "sslmode=disable"), "-c", "select 1")

    @through(PassthroughTlsRoute)
    def test_passthrough_keeps_channel_binding(self, front: Proxy) -> None:
        for negotiation in ("postgres", "direct"):
            options = f"sslnegotiation={negotiation} channel_binding=require"
            self.assertEqual(run(*psql(front, options), "-c", USES_TLS), "t\n")

    @through(ReencryptingTlsRoute)
    def test_a_backend_tls_policy_encrypts_again(self, front: Proxy) -> None:
        self.assertEqual(run(*psql(front, "channel_binding=disable"), "-c", USES_TLS), "t\n")

        with self.assertRaisesRegex(AssertionError, "channel binding"):
            run(*psql(front, "channel_binding=prefer"), "-c", "select 1")

    @through(TlsRoute)
    def test_login_and_query(self, front: Proxy) -> None:
        self.assertEqual(run(*psql(front), "-c", "select current_user"), "tester\n")

    @through(TlsRoute)
    def test_copy_in_both_directions(self, front: Proxy) -> None:
        rows, file = "".join(f"{number}\n" for number in range(300_000)), new_folder() / "rows"
        file.write_text(rows)
        commands = ["create temp table t (n int)", f"\\copy t from {file}", "copy (table t order by n) to stdout"]
        copied = run(*psql(front), *(f"--command={command}" for command in commands))
        self.assertTrue(copied == rows, "the rows differ")

    @through(TlsRoute)
    def test_a_transaction_and_new_connections_survive_rotation_and_restart(self, front: Proxy) -> None:
        def query(text: str) -> str:
            return run(*psql(front), "-c", text).strip()

        with Process(*psql(front)) as session:
            session.write("begin; create table orders as select 7 as id; select 'created';\n")
            session.wait_for_output("created\n")
            repeat_across_rotation_and_restart(front, lambda: self.assertEqual(query("select 1"), "1"))
            session.write("commit; select 'committed';\n")
            session.wait_for_output("committed\n")
        self.assertEqual(query("table orders"), "7")
