import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.apache.catalina.LifecycleException;
import org.apache.catalina.startup.Tomcat;
import org.apache.coyote.http2.Http2Protocol;

/** A servlet on Tomcat with HTTP/2 and the default limits. Arguments: a port and an empty folder. */
public class Shop extends HttpServlet {
    private final Semaphore payments = new Semaphore(0);

    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response) throws IOException {
        String name = request.getQueryString();
        System.out.println("started " + name);
        switch (request.getRequestURI()) {
            case "/order" -> payments.acquireUninterruptibly();
            case "/pay" -> payments.release();
            case "/upload" -> request.getInputStream().readAllBytes();
            case "/search" -> searchUntilCancelled(name, response);
            default -> response.getWriter().print(request.getProtocol() + " " + request.getRemotePort());
        }
    }

    private static void searchUntilCancelled(String name, HttpServletResponse response) {
        try {
            while (true) {
                LockSupport.parkNanos(500_000_000);
                response.getOutputStream().write('.');
                response.flushBuffer();
            }
        } catch (IOException error) {
            System.out.println("cancelled " + name);
        }
    }

    public static void main(String[] arguments) throws LifecycleException {
        Tomcat tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(arguments[0]));
        tomcat.setBaseDir(arguments[1]);
        tomcat.getConnector().setProperty("address", "127.0.0.1");
        tomcat.getConnector().addUpgradeProtocol(new Http2Protocol());
        Tomcat.addServlet(tomcat.addContext("", null), "shop", new Shop()).addMapping("/");
        tomcat.start();
        tomcat.getServer().await();
    }
}
