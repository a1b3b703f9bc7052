"""A real kube-scheduler, as a holder of Kubernetes' leader election. It exits when it can't renew its lease in time."""

import json
from http import HTTPStatus

from apiserver import ApiServer
from processes import eventually, program

LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler"


class Scheduler:
    """Starts with the default times of the election, and waits until it leads."""

    def __init__(self, server: ApiServer) -> None:
        self.server = server
        cluster = {"server": f"https://{server.address}", "certificate-authority": str(server.certificate)}
        configuration = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": server.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        kubeconfig = server.site.new_file("kubeconfig", json.dumps(configuration))
        # An earlier scheduler's lease would have to expire first.
        server.delete(LEASE)
        command = [program("kube-scheduler"), f"--kubeconfig={kubeconfig}", "--bind-address=127.0.0.1"]
        self.process = server.site.start("kube-scheduler", [*command, "--secure-port=0"])
        self.process.await_that("the scheduler leads", lambda: server.attempt("GET", LEASE)[0] == HTTPStatus.OK)

    def renewed_at(self) -> str:
        return str(self.server.get(LEASE)["spec"]["renewTime"])

    def still_leads(self) -> bool:
        """Waits for the next renewal, or for the scheduler's exit."""
        before = self.renewed_at()
        eventually("the scheduler renews or exits", lambda: not self.process.is_running() or self.renewed_at() > before)
        return self.process.is_running()
