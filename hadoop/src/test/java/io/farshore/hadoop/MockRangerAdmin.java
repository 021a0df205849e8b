package io.farshore.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Collectors;
import org.apache.ranger.plugin.service.RangerBasePlugin;

/** A mock of Ranger's admin server, on loopback. It answers only the downloads of policies and roles, in the real server's JSON. */
final class MockRangerAdmin {
  private final HttpServer server;
  private final List<String> policies = new ArrayList<>();

  MockRangerAdmin() throws IOException {
    server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
    server.createContext("/service/plugins/policies/download/", exchange -> answer(exchange, policies()));
    server.createContext("/service/roles/download/", exchange -> answer(exchange, json(
        "{'serviceName':'lake','roleVersion':1,'rangerRoles':[{'name':'auditors','users':[{'name':'auditor'}],'groups':[],'roles':[]}]}")));
    server.start();
  }

  String url() {
    return "http://127.0.0.1:" + server.getAddress().getPort();
  }

  /** Adds a recursive policy. The kind is policyItems or denyPolicyItems, and the subject is such as users:etl. */
  synchronized void add(String path, String kind, String subject, String... accessTypes) {
    String accesses = Arrays.stream(accessTypes).map(type -> "{'type':'" + type + "','isAllowed':true}").collect(Collectors.joining(","));
    String[] who = subject.split(":");
    policies.add(json(String.format("{'id':%d,'name':'policy %<d','service':'lake','isEnabled':true,'policyType':0,"
        + "'resources':{'path':{'values':['%s'],'isRecursive':true}},'%s':[{'%s':['%s'],'accesses':[%s]}]}",
        policies.size() + 1, path, kind, who[0], who[1], accesses)));
  }

  private synchronized String policies() throws IOException {
    Object definition = new ObjectMapper().readTree(
        RangerBasePlugin.class.getResourceAsStream("/service-defs/ranger-servicedef-hdfs.json"));
    return json("{'serviceName':'lake','serviceId':1,'policyVersion':" + policies.size() + ",'policies':") + policies
        + ",\"serviceDef\":" + definition + "}";
  }

  private static String json(String withSingleQuotes) {
    return withSingleQuotes.replace('\'', '"');
  }

  private static void answer(HttpExchange exchange, String json) throws IOException {
    byte[] body = json.getBytes(UTF_8);
    exchange.getResponseHeaders().set("Content-Type", "application/json");
    exchange.sendResponseHeaders(200, body.length);
    try (OutputStream out = exchange.getResponseBody()) {
      out.write(body);
    }
  }

  /** Answers each download with an error from now on. The port stays taken, so no other server gets the requests. */
  void fail() {
    server.removeContext("/service/plugins/policies/download/");
    server.createContext("/service/plugins/policies/download/", exchange -> {
      exchange.sendResponseHeaders(503, -1);
      exchange.close();
    });
  }
}
